import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { type FileHandle, open, stat } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { checkDataFile } from '../../src/disk/file-check.ts';
import { history, historyState, machineIn, makeDirectory, stateOf, untilOnDisk } from './state-kit.ts';

const PAGE_BYTES = 4096;
const ENTRIES = 100;

async function newState(t: TestContext): Promise<{ directory: string; path: string; bytes: Buffer }> {
  const directory = makeDirectory(t);
  const machine = machineIn(directory);
  await machine.open();
  for (let index = 1; index <= ENTRIES; index += 5) {
    await machine.apply(history(index, index + 5));
    await untilOnDisk(machine);
  }
  await machine.close();
  const path = join(directory, 'state-1', 'data.mdb');
  return { directory, path, bytes: readFileSync(path) };
}

async function readState(directory: string): Promise<unknown> {
  const machine = machineIn(directory);
  try {
    await machine.open();
    return stateOf(machine);
  } finally {
    await machine.close();
  }
}

const NO_DATABASE = /its meta pages are invalid/;

/** LMDB itself opens these files without an error, and returns wrong or outdated rows. */
const CORRUPTIONS: Readonly<Record<string, { corrupt(file: Buffer): Buffer; problem: RegExp }>> = {
  'has keys out of order': { corrupt: withKeysOutOfOrder, problem: /page \d+ is invalid/ },
  'has an older meta page instead of the newest': {
    corrupt: (file) => withOlderMeta(file),
    problem: NO_DATABASE,
  },
};

/** Makes the first key of every leaf greater than the other keys in its page. */
function withKeysOutOfOrder(file: Buffer): Buffer {
  const changed = Buffer.from(file);
  for (let page = 2 * PAGE_BYTES; page < file.byteLength; page += PAGE_BYTES) {
    const isLeaf = file.readBigUInt64LE(page) === BigInt(page / PAGE_BYTES) && file.readUInt16LE(page + 18) === 2;
    const hasTwoNodes = isLeaf && file.readUInt16LE(page + 20) >= 4;
    if (!hasTwoNodes) {
      continue;
    }
    const node = page + 24 + file.readUInt16LE(page + 24);
    changed[node + 8] = 0xff;
  }
  return changed;
}

/** Simulates two lost writes of the newest meta page, so that the transaction IDs are no longer consecutive. */
function withOlderMeta(file: Buffer): Buffer {
  const older = Buffer.from(file);
  const [even, odd] = [0, PAGE_BYTES].map((start) => older.readBigUInt64LE(start + 152));
  const newest = (even ?? 0n) > (odd ?? 0n) ? 0 : PAGE_BYTES;
  older.writeBigUInt64LE(older.readBigUInt64LE(newest + 152) - 4n, newest + 152);
  return older;
}

for (const [what, { corrupt, problem }] of Object.entries(CORRUPTIONS)) {
  test(`rejects a state whose file ${what}, and does not replace the file`, async (t) => {
    const { directory, path, bytes } = await newState(t);
    const corrupted = corrupt(bytes);
    writeFileSync(path, corrupted);
    // The file must be rejected before LMDB maps it.
    await assert.rejects(readState(directory), (error: Error & { code: string }) => {
      assert.equal(error.code, 'CORRUPTION', error.message);
      assert.ok(error.message.includes(path), error.message);
      assert.match(error.message, problem);
      assert.match(error.message, /add it as new; restore a backup only if the whole cluster is lost/);
      return true;
    });
    assert.equal(Buffer.compare(readFileSync(path), corrupted), 0, 'the file was changed');
    writeFileSync(path, bytes);
    assert.deepEqual(await readState(directory), historyState(ENTRIES));
  });
}

test('rejects an intact file if any one read of the check returns other bytes, or its size is misreported', async (t) => {
  const { path } = await newState(t);
  const handle = await open(path);
  const prototype: FileHandle = Object.getPrototypeOf(handle);
  await handle.close();
  const read = t.mock.method(prototype, 'read');
  assert.equal(await checkDataFile(dirname(path)), true);
  const readCount = read.mock.callCount();
  // Two meta pages, the header of the root of each, and the pages of the trees.
  assert.ok(readCount > 4);
  for (let failing = 0; failing < readCount; failing++) {
    read.mock.resetCalls();
    const misread = async (buffer: Buffer) => ({ bytesRead: buffer.fill(0).byteLength, buffer });
    // Safe: the check uses only this overload.
    read.mock.mockImplementationOnce(misread as FileHandle['read'], failing);
    await assert.rejects(checkDataFile(dirname(path)), { code: 'CORRUPTION' }, `read ${failing}`);
  }
  read.mock.restore();

  const stats = await stat(path);
  t.mock.method(prototype, 'stat', async () => ({ ...stats, size: 1 }));
  await assert.rejects(checkDataFile(dirname(path)), { code: 'CORRUPTION', message: /it is truncated/ });
});
