/** Read-only access to the state of an `LmdbStateMachine`, for the functions of `zlayer-consensus/offline`. */

import type { StateReader } from 'zlayer-consensus/offline';
import { BOOLEAN, checkOptions, required } from 'zlayer-consensus/toolkit';
import { checkDataFile } from './file-check.ts';
import { addRows, checkTotal, NO_ROWS } from './row-sums.ts';
import { readOwner } from './state-directory.ts';
import { StateEnvironment } from './state-environment.ts';
import { ALL_ROWS } from './state-key.ts';

/**
 * Opens a state for reading, without taking the directory lock. Pass this function as the `openStateReader` option of
 * `verifyStorage`, `recoverQuorum` and the other functions of `zlayer-consensus/offline`.
 *
 * Unless a node is running on the state (`isInUse`), every page is checked before it is mapped, because LMDB trusts them.
 * @throws CorruptionError if the state is corrupt
 * @throws StorageError if it cannot be read
 */
export async function openStateReader(path: string, options: { readonly isInUse: boolean }): Promise<StateReader> {
  checkOptions('openStateReader', options, { isInUse: required(BOOLEAN) });
  const { isInUse } = options;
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
      let sum = NO_ROWS;
      for (const row of environment.rows(ALL_ROWS, view)) {
        sum = addRows(sum, [row]);
        yield row[0].length + row[1].byteLength;
      }
      checkTotal(sum, environment.sums(view).total, path);
    },
    close: async () => {
      view.done();
      await environment.close();
    },
  };
}
