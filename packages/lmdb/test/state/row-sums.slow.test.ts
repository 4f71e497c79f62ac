/** The checksum that a state keeps up to date, and the scrub that verifies it. */
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { open } from 'lmdb';
import { StateEnvironment } from '../../src/disk/state-environment.ts';
import type { StateTransaction } from '../../src/rows/state-transaction.ts';
import { openStateReader } from '../../src/store/state-reader.ts';
import { entry, history, type Machine, makeDirectory, openMachine, restore, take, untilOnDisk } from './state-kit.ts';
import { TransactionFixture } from './transaction-fixture.ts';

type AnyMachine = Machine | TransactionFixture['machine'];

const SUMS_KEY = '\x01sums/1';
const keyOf = (at: number): string => `row ${String(at).padStart(4, '0')}`;
const storedKeyOf = (at: number): string => `\x02pairs\0\x04${keyOf(at)}\0`;

async function checksumOf({ machine }: AnyMachine): Promise<string | undefined> {
  return (await machine.checksum?.())?.value;
}

/** Creates a closed state with rows of 1,000 bytes, of which a scrub reads 65 in a step. */
async function filled(context: TestContext, rowCount: number): Promise<string> {
  const directory = makeDirectory(context);
  const machine = await openMachine(context, directory);
  const rows = Array.from({ length: rowCount }, (_, at) => [keyOf(at), 'x'.repeat(1000)]);
  await machine.apply([entry(1, { set: Object.fromEntries(rows) })]);
  await machine.close();
  return directory;
}

/** Replaces a stored row, bypassing the state machine, and returns its previous bytes. */
async function swap(directory: string, key: string, stored: Buffer | undefined): Promise<Buffer | undefined> {
  const options = { noSubdir: false, encoding: 'binary', keyEncoding: 'binary', overlappingSync: false } as const;
  const root = open<Buffer, Buffer>({ path: join(directory, 'state-1'), ...options });
  const bytes = Buffer.from(key, 'latin1');
  const before = root.getBinary(bytes);
  await (stored === undefined ? root.remove(bytes) : root.put(bytes, stored));
  await root.close();
  return before;
}

async function scrub({ machine }: AnyMachine, steps: number): Promise<void> {
  for (let step = 0; step < steps; step += 1) {
    await machine.checkFiles?.();
  }
}

test('the checksum does not depend on when changes were written, or on a restart or a restore', async (context) => {
  const directory = makeDirectory(context);
  const [buffered, written] = [await openMachine(context), await openMachine(context, directory)];
  const seen = new Set<string | undefined>();
  for (let index = 1; index < 1800; index += 600) {
    await buffered.apply(history(index, index + 600));
    await written.apply(history(index, index + 300));
    const writing = untilOnDisk(written);
    await written.apply(history(index + 300, index + 600));
    assert.equal(await checksumOf(written), await checksumOf(buffered));
    seen.add(await checksumOf(written));
    await writing;
  }
  assert.equal(seen.size, 3);
  await written.close();
  const [reopened, restored] = [await openMachine(context, directory), await openMachine(context)];
  await restore(restored, await take(reopened));
  assert.equal(await checksumOf(reopened), await checksumOf(buffered));
  assert.equal(await checksumOf(restored), await checksumOf(buffered));
});

test('a write reads no row that was written recently', async (context) => {
  const machine = await openMachine(context);
  await machine.apply([entry(1, { set: { a: 1 } })]);
  await untilOnDisk(machine);
  await machine.apply([entry(2, { set: { a: 2 } })]);
  const get = context.mock.method(StateEnvironment.prototype, 'get');
  await untilOnDisk(machine);
  assert.equal(get.mock.callCount(), 0);
});

test('many changed rows are hashed before their write starts, and not again by a checksum', async (context) => {
  const machine = await openMachine(context);
  await machine.apply([entry(1, { set: Object.fromEntries(Array.from({ length: 1024 }, (_, at) => [keyOf(at), 1])) })]);
  const get = context.mock.method(StateEnvironment.prototype, 'get');
  await checksumOf(machine);
  await untilOnDisk(machine);
  assert.equal(get.mock.callCount(), 0);
});

test('the sum of a removed row is not cached, and the checksum is right when the row returns', async (context) => {
  const [machine, buffered] = [await openMachine(context), await openMachine(context)];
  const entries = [entry(1, { set: { a: 1 } }), entry(2, { remove: ['a'] }), entry(3, { set: { a: 2 } })];
  for (const each of entries) {
    await untilOnDisk(machine);
    await machine.apply([each]);
  }
  const get = context.mock.method(StateEnvironment.prototype, 'get');
  await untilOnDisk(machine);
  assert.equal(get.mock.callCount(), 1);
  await buffered.apply(entries);
  assert.equal(await checksumOf(machine), await checksumOf(buffered));
});

test('the checksum is right if a running write has more rows than are remembered', async (context) => {
  const rows = Object.fromEntries(Array.from({ length: 3000 }, (_, at) => [keyOf(at).padEnd(1500), at]));
  const changed = { [keyOf(0).padEnd(1500)]: 'changed' };
  const [twice, once] = [await openMachine(context), await openMachine(context)];
  await once.apply([entry(1, { set: { ...rows, ...changed } })]);
  await twice.apply([entry(1, { set: rows })]);
  await twice.apply([entry(2, { set: changed })]);
  assert.equal(await checksumOf(twice), await checksumOf(once));
});

test('the checksum ignores the order of properties, but not which key has which value', async (context) => {
  const checksumAfter = async (set: Readonly<Record<string, unknown>>): Promise<string | undefined> => {
    const machine = await openMachine(context);
    await machine.apply([entry(1, { set })]);
    return await checksumOf(machine);
  };
  const first = await checksumAfter({ a: { x: 1, y: 2 }, b: 3 });
  assert.equal(await checksumAfter({ b: 3, a: { y: 2, x: 1 } }), first);
  assert.notEqual(await checksumAfter({ b: { x: 1, y: 2 }, a: 3 }), first);
});

test('neither a start nor a checksum scans rows', async (context) => {
  const directory = await filled(context, 100);
  const rows = context.mock.method(StateEnvironment.prototype, 'rows');
  const machine = await openMachine(context, directory);
  // The library loads its own records.
  const { length } = rows.mock.calls;
  await machine.apply([entry(2, { set: { [keyOf(1)]: 1 } })]);
  assert.ok((await checksumOf(machine)) !== undefined);
  assert.deepEqual([length, rows.mock.callCount()], [1, 1]);
});

test('a lost row is found by the scrub, by a snapshot and by the offline check', async (context) => {
  const directory = await filled(context, 200);
  await swap(directory, storedKeyOf(150), undefined);
  const corrupt = { code: 'CORRUPTION', message: /the checksum of its rows is/ };
  const reader = await openStateReader(join(directory, 'state-1'), { isInUse: false });
  assert.throws(() => [...reader.rowBytes()], corrupt);
  await reader.close();

  const scrubbed = await openMachine(context, directory);
  await scrub(scrubbed, 3);
  await assert.rejects(scrub(scrubbed, 2), corrupt);
  await assert.rejects(scrubbed.close(), corrupt);

  const copied = await openMachine(context, directory);
  await assert.rejects(take(copied), corrupt);
  await assert.rejects(scrub(copied, 1), corrupt);
});

test('the scrub raises no alarm for rows that change around it, and continues after a restart', async (context) => {
  const directory = await filled(context, 400);
  const first = await openMachine(context, directory);
  for (let step = 0; step < 4; step += 1) {
    // The last row that a step has read is among these.
    const near = Array.from({ length: 12 }, (_, at) => [keyOf(64 * step + at), `${step}`.repeat(1000)]);
    await first.apply([entry(2 + step, { set: Object.fromEntries(near), remove: [keyOf(20 + step), keyOf(390)] })]);
    await Promise.all([untilOnDisk(first), scrub(first, 1)]);
  }
  const near = Array.from({ length: 30 }, (_, at) => [keyOf(245 + at), 'changed'.repeat(140)]);
  await first.apply([entry(6, { set: Object.fromEntries(near) })]);
  await first.close();
  const rows = context.mock.method(StateEnvironment.prototype, 'rows');
  const second = await openMachine(context, directory);
  await Promise.all([second.apply([entry(7, { set: Object.fromEntries(near) })]), untilOnDisk(second)]);
  await scrub(second, 10);
  // After the records: three steps with rows, one that finds none, and then the pause.
  assert.equal(rows.mock.callCount(), 1 + 4);
});

test('a state of release 0.1.0 gets its checksum in steps, once, while it changes', async (context) => {
  const [directory, control] = [await filled(context, 3000), await openMachine(context, await filled(context, 3000))];
  await swap(directory, SUMS_KEY, undefined);
  const machine = await openMachine(context, directory);
  await scrub(machine, 1);
  const changes = [entry(2, { set: { [keyOf(1)]: 1, [keyOf(2999)]: 2 }, remove: [keyOf(2), keyOf(2998)] })];
  await Promise.all([machine.apply(changes), control.apply(changes)]);
  await untilOnDisk(machine);
  assert.equal(await checksumOf(machine), undefined);
  await scrub(machine, 1);
  assert.equal(await checksumOf(machine), await checksumOf(control));
  await machine.close();
  assert.equal(await checksumOf(await openMachine(context, directory)), await checksumOf(control));
});

test('a sum that release 0.1.0 has left outdated after a rollback is computed again', async (context) => {
  const directory = await filled(context, 10);
  const outdated = await swap(directory, SUMS_KEY, undefined);
  const first = await openMachine(context, directory);
  await first.apply([entry(2, { remove: [keyOf(1)] })]);
  await scrub(first, 1);
  const expected = await checksumOf(first);
  await first.close();
  await swap(directory, SUMS_KEY, outdated);
  const second = await openMachine(context, directory);
  assert.equal(await checksumOf(second), undefined);
  await scrub(second, 1);
  assert.ok(expected !== undefined);
  assert.equal(await checksumOf(second), expected);
});

test('the offline check closes a state whose applied position cannot be read', async (context) => {
  const directory = await filled(context, 1);
  const openEnvironment = StateEnvironment.open.bind(StateEnvironment);
  context.mock.method(StateEnvironment, 'open', async (...call: Parameters<typeof openEnvironment>) => {
    const environment = await openEnvironment(...call);
    context.mock.method(environment, 'applied', () => assert.fail('the record is corrupt'));
    return environment;
  });
  const closing = context.mock.method(StateEnvironment.prototype, 'close');
  await assert.rejects(openStateReader(join(directory, 'state-1'), { isInUse: false }), /the record is corrupt/);
  assert.equal(closing.mock.callCount(), 1);
});

test('the sums are right if unwritten rows change again after they were hashed', async (context) => {
  const [stepwise, once] = [await openMachine(context), await openMachine(context)];
  // The keys are so long that the cache of recent sums overflows.
  const rowsOf = (from: number, value: number): Record<string, number> =>
    Object.fromEntries(Array.from({ length: 1100 }, (_, at) => [keyOf(from + at).padEnd(1500), value]));
  const release = stepwise.machine.holdWrites?.();
  for (let index = 1; index <= 6; index += 1) {
    await stepwise.apply([entry(index, { set: rowsOf(1100 * (index % 3), index) })]);
    await scrub(stepwise, 1);
  }
  release?.();
  await once.apply([entry(1, { set: { ...rowsOf(0, 6), ...rowsOf(1100, 4), ...rowsOf(2200, 5) } })]);
  assert.equal(await checksumOf(stepwise), await checksumOf(once));
  await scrub(stepwise, 100);
});

/** Stores 1 and then 2 in the row `a`. A faulty disk loses the second change, which leaves a row with a valid CRC. */
async function openWithTwoWrites(context: TestContext, disk: 'healthy' | 'faulty'): Promise<TransactionFixture> {
  const fixture = new TransactionFixture(makeDirectory(context));
  await fixture.machine.open();
  // A state that was found corrupt also fails to close.
  context.after(() => fixture.machine.close().catch(() => undefined));
  await fixture.apply((rows) => rows.table('pairs').put('a', 1));
  await fixture.writeToDisk();
  await fixture.apply((rows) => rows.table('pairs').put('a', 2));
  const { write } = StateEnvironment.prototype;
  function writeToDisk(this: StateEnvironment, ...[changes, ...rest]: Parameters<typeof write>): Promise<void> {
    return write.call(this, disk === 'faulty' ? [] : changes, ...rest);
  }
  const writes = context.mock.method(StateEnvironment.prototype, 'write', writeToDisk);
  await fixture.machine.replicated.inPlaceSnapshot?.flush();
  writes.mock.restore();
  return fixture;
}

test('the checksums differ once a command has stored a value that depends on an outdated row', async (context) => {
  const checksums = new Set<string | undefined>();
  for (const disk of ['healthy', 'faulty'] as const) {
    const fixture = await openWithTwoWrites(context, disk);
    await fixture.apply((rows) => rows.table('pairs').put('a', 10 * Number(rows.table('pairs').get('a'))));
    checksums.add(await checksumOf(fixture.machine));
  }
  assert.equal(checksums.size, 2);
});

test('the scrub finds an outdated row that a command has returned and removed; checksums do not', async (context) => {
  const [healthy, faulty] = [await openWithTwoWrites(context, 'healthy'), await openWithTwoWrites(context, 'faulty')];
  const takeRow = (rows: StateTransaction): unknown => {
    const value = rows.table('pairs').get('a');
    rows.table('pairs').remove('a');
    return value;
  };
  assert.deepEqual([await healthy.apply(takeRow), await faulty.apply(takeRow)], [2, 1]);
  assert.equal(await checksumOf(faulty.machine), await checksumOf(healthy.machine));
  await scrub(healthy.machine, 2);
  await assert.rejects(scrub(faulty.machine, 2), { code: 'CORRUPTION' });
});
