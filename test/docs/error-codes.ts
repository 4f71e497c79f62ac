import { ERROR_CODES } from '../../packages/consensus/src/base/errors.ts';
import { COORDINATION_ERROR_CODES } from '../../packages/coordination/src/errors.ts';
import { GROUP_ERROR_CODES } from '../../packages/groups/src/replicas/errors.ts';
import { FILE_ERROR_CODES } from '../../packages/sqlite/src/sql/errors.ts';

/** The codes of all packages, each with its retry class. A code that two packages declare appears twice. */
export const ALL_ERROR_CODES: readonly (readonly [code: string, retry: string])[] = [
  ERROR_CODES,
  GROUP_ERROR_CODES,
  COORDINATION_ERROR_CODES,
  FILE_ERROR_CODES,
].flatMap((codes) => Object.entries(codes));
