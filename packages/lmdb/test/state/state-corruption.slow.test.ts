import assert from 'node:assert/strict';
import { mkdirSync, readFileSync, rmSync, truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, type TestContext, test } from 'node:test';
import { open } from 'lmdb';
import { SnapshotError } from '../../../consensus/src/base/errors.ts';
import type { StateTable } from '../../src/rows/state-transaction.ts';
import {
  entry,
  history,
  historyState,
  machineIn,
  makeDirectory,
  namesIn,
  openMachine,
  restore,
  stateOf,
  streamOf,
  take,
} from './state-kit.ts';
import { openFixture } from './transaction-fixture.ts';

/** Creates a directory with the closed state after 200 entries. */
async function stored(context: TestContext): Promise<string> {
  const directory = makeDirectory(context);
  const machine = await openMachine(context, directory);
  await machine.apply(history(1, 201));
  await machine.close();
  return directory;
}

/** Modifies a stored record directly, bypassing the state machine. */
async function tamper(directory: string, key: Buffer, change: (stored: Buffer) => Buffer | null): Promise<void> {
  const root = open<Buffer, Buffer>({
    path: join(directory, 'state-1'),
    noSubdir: false,
    encoding: 'binary',
    keyEncoding: 'binary',
    overlappingSync: false,
  });
  const changed = change(root.getBinary(key) ?? Buffer.alloc(0));
  await (changed === null ? root.remove(key) : root.put(key, changed));
  await root.close();
}

const APPLIED_KEY = Buffer.from([1]);

describe('a corrupt state on disk', () => {
  test('fails to open, instead of using a default, when the applied position is corrupt', async (context) => {
    const changes: [string, (stored: Buffer) => Buffer | null][] = [
      ['missing', () => null],
      ['empty', () => Buffer.alloc(0)],
      ['truncated', (stored) => stored.subarray(0, -1)],
      ['longer', (stored) => Buffer.concat([stored, Buffer.from([0])])],
      ...Array.from({ length: 20 }, (_, i): [string, (stored: Buffer) => Buffer] => [
        `bit ${i} flipped`,
        (stored) => flipBit(stored, Math.floor((i * stored.length * 8) / 20)),
      ]),
    ];
    for (const [name, change] of changes) {
      const directory = await stored(context);
      await tamper(directory, APPLIED_KEY, change);
      const machine = machineIn(directory);
      await assert.rejects(machine.open(), { code: 'CORRUPTION', message: /record of the applied position/ }, name);
      // The directory is released, and nothing in it has changed.
      await assert.rejects(machineIn(directory).open(), { code: 'CORRUPTION' }, name);
    }
  });

  test('fails reads, applies and snapshots that access a corrupt row', async (context) => {
    const directory = await stored(context);
    const file = join(directory, 'state-1', 'data.mdb');
    const bytes = readFileSync(file);
    const [key] = Object.keys(historyState(200)).filter((name) => name !== 'key 0');
    assert.ok(key !== undefined);
    await tamper(directory, Buffer.from(`\x02pairs\0\x04${key}\0`, 'latin1'), (row) => flipBit(row, 40));
    assert.notDeepEqual(readFileSync(file), bytes);
    const machine = await openMachine(context, directory);
    const corrupted = { code: 'CORRUPTION', message: new RegExp(`row .*${key}.* is corrupt: the checksum is`) };
    assert.throws(() => machine.read((transaction) => transaction.table<string, unknown>('pairs').get(key)), corrupted);
    assert.throws(() => stateOf(machine), corrupted);
    await assert.rejects(take(machine), corrupted);
    // Intact rows are still readable.
    assert.ok(machine.read((transaction) => transaction.table<string, unknown>('pairs').has('key 7')) !== undefined);
  });

  test('fails an apply that catches the error for a corrupt row, because other nodes would diverge', async (context) => {
    const fixture = await openFixture(context);
    await fixture.apply((transaction) => transaction.table<string, unknown>('pairs').put('a', 'x'.repeat(50)));
    await fixture.machine.close();
    await tamper(fixture.directory, Buffer.from('\x02pairs\0\x04a\0', 'latin1'), (row) => flipBit(row, 40));
    await fixture.machine.open();
    const reads: ((table: StateTable<string, unknown>) => unknown)[] = [
      (table) => table.get('a'),
      (table) => [...table.range()],
    ];
    for (const inspect of reads) {
      const apply = fixture.apply((transaction) => {
        const table = transaction.table<string, unknown>('pairs');
        try {
          inspect(table);
        } catch {
          return 'not there';
        }
        return 'there';
      });
      await assert.rejects(apply, { code: 'CORRUPTION', message: /row .* is corrupt/ });
      await fixture.machine.close();
      await fixture.machine.open();
    }
  });

  test('rejects a missing or empty data file, and does not replace it', async (context) => {
    const corruptions: [string, (file: string) => void][] = [
      ['missing', (file) => rmSync(file)],
      ['empty', (file) => truncateSync(file, 0)],
    ];
    for (const [name, corrupt] of corruptions) {
      const directory = await stored(context);
      corrupt(join(directory, 'state-1', 'data.mdb'));
      await assert.rejects(machineIn(directory).open(), { code: 'CORRUPTION', message: /data\.mdb is / }, name);
      assert.deepEqual(namesIn(directory), ['state-1']);
    }
  });

  test('reports why the directory cannot be used', async (context) => {
    const directory = makeDirectory(context);
    writeFileSync(join(directory, 'file'), '');
    await assert.rejects(machineIn(join(directory, 'file', 'state')).open(), {
      code: 'STORAGE',
      message: /ENOTDIR/,
    });
  });

  test('rejects a second state machine until the first is closed', async (context) => {
    const directory = makeDirectory(context);
    const machine = await openMachine(context, directory);
    const other = machineIn(directory);
    await assert.rejects(other.open(), { code: 'STORAGE', message: /is in use by another process/ });
    await assert.rejects(machine.open(), { code: 'STORAGE', message: /is already open/ });
    await machine.apply(history(1, 10));
    await machine.close();
    assert.equal((await other.open()).lastApplied.index, 9);
    await other.close();
  });

  test('removes leftovers of a crash and keeps unrelated files', async (context) => {
    const directory = await stored(context);
    for (const name of ['state-0', 'building-1', 'building-7', 'building-x', 'mine']) {
      mkdirSync(join(directory, name));
    }
    writeFileSync(join(directory, 'building-7', 'data.mdb'), 'half of a state');
    const machine = await openMachine(context, directory);
    assert.deepEqual(stateOf(machine), historyState(200));
    assert.deepEqual(namesIn(directory), ['building-x', 'mine', 'state-1']);
  });
});

describe('a corrupt snapshot of a state on disk', () => {
  test('is rejected wherever the corruption is, and the state is kept', async (context) => {
    const [source, target] = [await openMachine(context), await openMachine(context)];
    await source.apply(history(1, 101));
    await target.apply(history(1, 51));
    const taken = await take(source);
    const bytes = Buffer.concat(taken.chunks);
    const corrupted: [string, Uint8Array[]][] = [
      ['nothing', []],
      ['a byte too many', [bytes, new Uint8Array(1)]],
      ['twice', [bytes, bytes]],
      ['without its end', taken.chunks.slice(0, -1)],
      ['without rows', [...taken.chunks.slice(0, 1), ...taken.chunks.slice(-1)]],
      ['without its header', taken.chunks.slice(1)],
      ['rows twice', [...taken.chunks.slice(0, 2), ...taken.chunks.slice(1)]],
    ];
    for (let i = 0; i < 60; i++) {
      const bit = Math.floor((i * bytes.length * 8) / 60);
      corrupted.push([`bit ${bit} flipped`, [flipBit(bytes, bit)]]);
    }
    for (const [name, chunks] of corrupted) {
      await assert.rejects(
        restore(target, { ...taken, chunks }),
        (error) => error instanceof SnapshotError && /corrupt/.test(error.message),
        name,
      );
    }
    assert.deepEqual(stateOf(target), historyState(50));
    await target.apply(history(51, 61));
    assert.deepEqual(stateOf(target), historyState(60));
    await restore(target, taken);
    assert.deepEqual(stateOf(target), historyState(100));
  });

  test('is rejected if its position or time differs from the metadata', async (context) => {
    const [source, target] = [await openMachine(context), await openMachine(context)];
    await source.apply(history(1, 101));
    const taken = await take(source);
    await source.apply(history(101, 152));
    const { meta } = await take(source);
    for (const other of [{ lastLogId: meta.lastLogId }, { lastTimeMs: 7 }]) {
      await assert.rejects(
        target.restore({ ...taken.meta, ...other }, taken.codecId, streamOf(taken.chunks)),
        (error) => error instanceof SnapshotError && /does not belong to the snapshot at/.test(error.message),
      );
    }
    assert.deepEqual(stateOf(target), {});
  });

  test('is distinguished from a source that cannot be read', async (context) => {
    const machine = await openMachine(context);
    async function* broken(): AsyncGenerator<Uint8Array, void> {
      yield new Uint8Array(3);
      throw new Error('the stream broke');
    }
    const meta = { id: 'a', lastLogId: { term: 1, index: 1 }, lastTimeMs: 0, membership: machine.applied().membership };
    await assert.rejects(machine.restore(meta, 'zlayer-lmdb-state/1', broken()), {
      code: 'SNAPSHOT',
      message: 'the snapshot could not be read',
      cause: new Error('the stream broke'),
    });
    await machine.apply([entry(1, { set: { a: 1 } })]);
    assert.deepEqual(stateOf(machine), { a: 1 });
  });
});

function flipBit(bytes: Buffer, bit: number): Buffer {
  const flipped = Buffer.from(bytes);
  flipped[bit >> 3] = (flipped[bit >> 3] ?? 0) ^ (1 << (bit & 7));
  return flipped;
}
