import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { countFlips, runBitFlips } from './bit-flips.ts';
import { codec, history, historyState, machineIn, makeDirectory, stateOf, untilOnDisk } from './state-kit.ts';

const PAGE_BYTES = 4096;
const ENTRIES = 100;

async function newState(t: TestContext): Promise<{ directory: string; path: string; bytes: Buffer }> {
  const directory = makeDirectory(t);
  const machine = machineIn(directory);
  await machine.open(codec);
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
    await machine.open(codec);
    return stateOf(machine);
  } finally {
    await machine.close();
  }
}

const NO_DATABASE = /the pages that tell its newest state are not those of an LMDB database/;

const DAMAGES: Readonly<Record<string, { damage(file: Buffer): Buffer; problem: RegExp }>> = {
  'holds text': { damage: () => Buffer.from('this is no database'.repeat(1000)), problem: NO_DATABASE },
  'holds zeros': { damage: (file) => Buffer.alloc(file.byteLength), problem: NO_DATABASE },
  'lost its last pages': { damage: (file) => file.subarray(0, 2 * PAGE_BYTES + 1), problem: /its end is missing/ },
  'lost all but its first page': { damage: (file) => file.subarray(0, PAGE_BYTES), problem: NO_DATABASE },
  'has a damaged first meta page': { damage: (file) => filled(file, 0, 200), problem: NO_DATABASE },
  'has a damaged second meta page': { damage: (file) => filled(file, PAGE_BYTES, 200), problem: NO_DATABASE },
  'has two damaged meta pages': {
    damage: (file) => filled(filled(file, 0, 200), PAGE_BYTES, 200),
    problem: NO_DATABASE,
  },
  'has keys out of order': { damage: withKeysOutOfOrder, problem: /page \d+ makes no sense/ },
  'has an older meta page in the place of the newest': {
    damage: (file) => withOlderMeta(file),
    problem: NO_DATABASE,
  },
};

/** The first key of every leaf is behind all others of its page. */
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

/** Two writes of that page are lost: its number does not follow that of the other. */
function withOlderMeta(file: Buffer): Buffer {
  const older = Buffer.from(file);
  const [even, odd] = [0, PAGE_BYTES].map((start) => older.readBigUInt64LE(start + 152));
  const newest = (even ?? 0n) > (odd ?? 0n) ? 0 : PAGE_BYTES;
  older.writeBigUInt64LE(older.readBigUInt64LE(newest + 152) - 4n, newest + 152);
  return older;
}

for (const [what, { damage, problem }] of Object.entries(DAMAGES)) {
  test(`a state whose file ${what} is refused, and nothing is made in its place`, async (t) => {
    const { directory, path, bytes } = await newState(t);
    const damaged = damage(bytes);
    writeFileSync(path, damaged);
    // LMDB must not get to see such a file: this process might not survive it.
    await assert.rejects(readState(directory), (error: Error & { code: string }) => {
      assert.equal(error.code, 'CORRUPTION', error.message);
      assert.ok(error.message.includes(path), error.message);
      assert.match(error.message, problem);
      assert.match(error.message, /add it as new; restore a backup only if the whole cluster is lost/);
      return true;
    });
    assert.equal(Buffer.compare(readFileSync(path), damaged), 0, 'the file was changed');
    writeFileSync(path, bytes);
    assert.deepEqual(await readState(directory), historyState(ENTRIES));
  });
}

test('a flipped bit in the file is noticed or does no harm; the process lives', async (t) => {
  const flips = await runBitFlips(50, 3);
  t.diagnostic([...countFlips(flips)].map(([name, count]) => `${count} ${name}`).join(', '));
  assert.equal(flips.length, 150);
  assert.deepEqual(
    flips.filter(({ result }) => result !== 'harmless' && result !== 'detected'),
    [],
  );
  assert.ok(flips.some(({ result }) => result === 'detected'));
});
