/** `npm run check -- determinism`: see `lint/determinism.ts` for the rules. */
import { findDeterminismViolations, listSourceFiles, runCheck } from './lint/determinism.ts';

runCheck(
  listSourceFiles(['packages/*/src', 'packages/*/test', 'test', 'tools/simulator', 'tools/test']),
  findDeterminismViolations,
);
