import assert from 'node:assert/strict';
import { test } from 'node:test';
import { LENGTH_BYTES, openSnapshot, SESSIONS_FORMAT } from '../../src/codec/snapshot-records.ts';
import { readSnapshotRows } from '../../src/offline/read-state.ts';

/** The chunks of a snapshot without records, from a file that is open while they are being read. */
function snapshotFile() {
  const file = { isOpen: false, chunks: read() };
  async function* read(): AsyncGenerator<Uint8Array> {
    file.isOpen = true;
    try {
      yield new Uint8Array(LENGTH_BYTES + 1);
      yield new Uint8Array(1);
    } finally {
      file.isOpen = false;
    }
  }
  return file;
}

test('the file of a snapshot is closed if its reader stops at the first chunk', async () => {
  const file = snapshotFile();
  const { rest } = await openSnapshot(`${SESSIONS_FORMAT}mine/1`, file.chunks);
  for await (const _chunk of rest) {
    assert.equal(file.isOpen, true);
    break;
  }
  assert.equal(file.isOpen, false);
});

test('no file stays open if a snapshot of LMDB is refused for lack of its decoder', async () => {
  const file = snapshotFile();
  const rows = readSnapshotRows({ codecId: `${SESSIONS_FORMAT}zlayer-lmdb-state/1`, chunks: file.chunks });
  await assert.rejects(rows.next(), /pass decodeStoredRows/);
  assert.equal(file.isOpen, false);
});
