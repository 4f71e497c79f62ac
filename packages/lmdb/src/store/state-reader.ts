/** Read-only access to the state of an `LmdbStateMachine`, for the functions of `zlayer-consensus/offline`. */

import { dirname } from 'node:path';
import { StorageError } from 'zlayer-consensus';
import type { StateReader, StoredRow } from 'zlayer-consensus/offline';
import { BOOLEAN, checkOptions, isDirectoryInUse, isWritable, required } from 'zlayer-consensus/toolkit';
import { checkDataFile } from '../disk/file-check.ts';
import { lmdbError } from '../disk/lmdb-errors.ts';
import { readOwner } from '../disk/state-directory.ts';
import { StateEnvironment } from '../disk/state-environment.ts';
import { addRows, checkTotal, NO_ROWS } from '../rows/row-sums.ts';
import type { Row } from '../rows/sorted-changes.ts';
import { ALL_ROWS, splitRowKey } from '../rows/state-key.ts';
import { corruptSnapshot, decodeFrames } from '../snapshots/snapshot-format.ts';

/**
 * Opens a state for reading, without taking the directory lock. Pass this function as the `openStateReader` option of
 * `verifyStorage`, `recoverQuorum` and the other functions of `zlayer-consensus/offline`.
 *
 * Unless a node is running on the state (`isInUse`), every page is checked before it is mapped, because LMDB does not
 * validate pages.
 * @throws CorruptionError if the state is corrupt
 * @throws StorageError if it cannot be read
 */
export async function openStateReader(path: string, options: { readonly isInUse: boolean }): Promise<StateReader> {
  checkOptions('openStateReader', options, { isInUse: required(BOOLEAN) });
  const { isInUse } = options;
  const rethrow = (error: unknown): never => {
    throw lmdbError('read the state', path, error);
  };
  const owner = await readOwner(path).catch(rethrow);
  if (!isInUse) {
    await checkDataFile(path, { pages: 'all' }).catch(rethrow);
  }
  const environment = await openEnvironment(path).catch(rethrow);
  let applied: StateReader['applied'];
  try {
    applied = environment.applied();
  } catch (error) {
    await environment.close();
    throw error;
  }
  const view = environment.pin();
  function* checkedRows(): Generator<Row, void> {
    let sum = NO_ROWS;
    for (const row of environment.rows(ALL_ROWS, view)) {
      sum = addRows(sum, [row]);
      yield row;
    }
    checkTotal(sum, environment.sums(view).total, path);
  }
  return {
    owner,
    applied,
    *rowBytes() {
      for (const [key, value] of checkedRows()) {
        yield key.length + value.byteLength;
      }
    },
    *rows() {
      for (const row of checkedRows()) {
        yield toStoredRow(row);
      }
    },
    close: async () => {
      view.done();
      await environment.close();
    },
  };
}

async function openEnvironment(path: string): Promise<StateEnvironment> {
  if (isWritable(path)) {
    return await StateEnvironment.open(path);
  }
  // A reader must register in LMDB's lock file, or the node would overwrite the pages that it is reading.
  if (await isDirectoryInUse(dirname(path))) {
    throw new StorageError(`cannot read ${path} without write access while a node runs on it: stop the node first`);
  }
  return await StateEnvironment.openReadOnly(path);
}

/**
 * Yields the rows in the snapshot of an `LmdbStateMachine`. Pass this function as the `decodeStoredRows` option of
 * `inspectState` in `zlayer-consensus/offline`.
 * @throws SnapshotError if the data is corrupt or truncated
 */
export async function* decodeStoredRows(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<StoredRow, void> {
  let isEnded = false;
  for await (const frame of decodeFrames(chunks)) {
    isEnded = frame.type === 'end';
    const rows = frame.type === 'rows' ? frame.rows : [];
    yield* rows.map(toStoredRow);
  }
  if (!isEnded) {
    throw corruptSnapshot('its end is missing');
  }
}

function toStoredRow([key, bytes]: Row): StoredRow {
  return { ...splitRowKey(key), bytes };
}
