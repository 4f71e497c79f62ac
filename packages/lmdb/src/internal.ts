/**
 * Looks at the state of an `LmdbStateMachine` without owning it: for the tools of `zlayer-consensus/offline`.
 *
 * @module zlayer-consensus-lmdb/internal
 * @internal
 */
import type { AppliedState } from 'zlayer-consensus';
import { checkDataFile } from './file-check.ts';
import { readOwner } from './state-directory.ts';
import { StateEnvironment } from './state-environment.ts';
import { ALL_ROWS } from './state-key.ts';

/** A state as it was when it was opened. */
export interface StateReader {
  /** Names the log store beside it; empty when nobody said whose the state is. */
  readonly owner: string;
  readonly applied: AppliedState;
  /** The size of each row. */
  rowBytes(): Generator<number, void>;
  close(): Promise<void>;
}

/**
 * `isInUse`: a node has it open. Else every page is looked at before it is mapped: LMDB itself trusts them.
 * @throws CorruptionError, StorageError
 */
export async function openStateReader(path: string, { isInUse }: { readonly isInUse: boolean }): Promise<StateReader> {
  const owner = await readOwner(path);
  if (!isInUse) {
    await checkDataFile(path, { pages: 'all' });
  }
  const environment = await StateEnvironment.open(path);
  const view = environment.pin();
  return {
    owner,
    applied: environment.applied(),
    *rowBytes() {
      for (const [key, value] of environment.rows(ALL_ROWS, view)) {
        yield key.length + value.byteLength;
      }
    },
    close: async () => {
      view.done();
      await environment.close();
    },
  };
}
