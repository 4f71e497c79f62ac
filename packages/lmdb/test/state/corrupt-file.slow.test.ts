import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { countFlips, runBitFlips } from './bit-flips.ts';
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

const CORRUPTIONS: Readonly<Record<string, { corrupt(file: Buffer): Buffer; problem: RegExp }>> = {
  'contains text': { corrupt: () => Buffer.from('this is no database'.repeat(1000)), problem: NO_DATABASE },
  'contains only zeros': { corrupt: (file) => Buffer.alloc(file.byteLength), problem: NO_DATABASE },
  'lost its last pages': { corrupt: (file) => file.subarray(0, 2 * PAGE_BYTES + 1), problem: /it is truncated/ },
  'lost all but its first page': { corrupt: (file) => file.subarray(0, PAGE_BYTES), problem: NO_DATABASE },
  'has a corrupt first meta page': { corrupt: (file) => filled(file, 0, 200), problem: NO_DATABASE },
  'has a corrupt second meta page': { corrupt: (file) => filled(file, PAGE_BYTES, 200), problem: NO_DATABASE },
  'has two corrupt meta pages': {
    corrupt: (file) => filled(filled(file, 0, 200), PAGE_BYTES, 200),
    problem: NO_DATABASE,
  },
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

function filled(file: Buffer, start: number, length: number): Buffer {
  return Buffer.from(file).fill(0xa5, start, start + length);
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

test('a flipped bit in the file is detected or harmless, and the process survives', async (t) => {
  const flips = await runBitFlips(50, 3);
  t.diagnostic([...countFlips(flips)].map(([name, count]) => `${count} ${name}`).join(', '));
  assert.equal(flips.length, 150);
  assert.deepEqual(
    flips.filter(({ result }) => result !== 'harmless' && result !== 'detected'),
    [],
  );
  assert.ok(flips.some(({ result }) => result === 'detected'));
});
