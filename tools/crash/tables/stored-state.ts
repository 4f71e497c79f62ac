/** Reads what a killed process has left in the folder of an LMDB state, before a node repairs it. */
import { existsSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import { ValueCodec } from 'zlayer-consensus/toolkit';
import { firstUnwrittenKey } from '../../../packages/lmdb/src/disk/sliced-write.ts';
import { StateEnvironment } from '../../../packages/lmdb/src/disk/state-environment.ts';
import { allRowsOf } from '../../../packages/lmdb/src/rows/encoded-rows.ts';
import { RECORDS, tablePrefix } from '../../../packages/lmdb/src/rows/state-key.ts';
import { REQUEST_VERSION_RECORD, versionIn } from '../../../packages/lmdb/src/rows/stored-versions.ts';
import { CATALOGUE_KEY, type StoredCatalogue } from '../../../packages/lmdb/src/tables/catalogue.ts';
import { indexOf } from '../../../packages/lmdb/src/tables/keys.ts';

/** The prefix of redo rows: see docs/internals/formats.md. */
export const REDO_PREFIX = '\x01redo/';

export interface StoredState {
  /** The folder of the newest complete state. */
  readonly path: string;
  readonly requestVersion: number;
  readonly hasCells: boolean;
  readonly hasRedoRows: boolean;
  /** The work that the kill has interrupted. */
  readonly phases: readonly string[];
}

/** @param directory The directory of a node. Resolves with `null` if it has no state yet. */
export async function readStoredState(directory: string): Promise<StoredState | null> {
  const folder = join(directory, 'state');
  const names = existsSync(folder) ? readdirSync(folder) : [];
  const numbers = names.filter((name) => name.startsWith('state-')).map((name) => Number(name.slice('state-'.length)));
  if (numbers.length === 0) {
    return null;
  }
  const path = join(folder, `state-${Math.max(...numbers)}`);
  const environment = await StateEnvironment.open(path);
  try {
    const hasRedoRows = hasRows(environment, REDO_PREFIX);
    const hasMark = firstUnwrittenKey(environment) !== null;
    const phases = {
      'window: redo rows, but no mark': hasRedoRows && !hasMark,
      'window: a mark, and unwritten slices': hasMark,
      'snapshot: the new state is being built': names.some((name) => name.startsWith('building-')),
      'snapshot: the old state is not removed': numbers.length > 1,
      ...indexPhasesOf(environment),
    };
    return {
      path,
      requestVersion: versionIn(environment.get(RECORDS + REQUEST_VERSION_RECORD)),
      hasCells: hasRows(environment, tablePrefix('cells')),
      hasRedoRows,
      phases: Object.entries(phases).flatMap(([name, isIn]) => (isIn ? [name] : [])),
    };
  } finally {
    await environment.close();
  }
}

function indexPhasesOf(environment: StateEnvironment): Readonly<Record<string, boolean>> {
  const bytes = environment.get(CATALOGUE_KEY);
  // Safe: only `Catalogue.store` writes this row.
  const indexes = bytes === null ? [] : (new ValueCodec('value').decode(bytes) as StoredCatalogue).indexes;
  const ended = indexes.filter(({ status }) => status.state === 'ended');
  return {
    'index: partly filled': indexes.some(({ status }) => status.state === 'filling'),
    'index: filled, but not active': indexes.some(({ status }) => status.state === 'filled'),
    'index: active, and the old one is not cleared': ended.some((index) => hasRows(environment, indexOf(index).prefix)),
  };
}

function hasRows(environment: StateEnvironment, prefix: string): boolean {
  const [first] = environment.rows(allRowsOf(prefix));
  return first !== undefined;
}
