/** Recovery from stores that are built here, so that times and the boundaries of segments are exact. */
import assert from 'node:assert/strict';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname } from 'node:path';
import { type TestContext, test } from 'node:test';
import { gzipSync } from 'node:zlib';
import { deleteExpired, deleteKeys, readRecentChain } from '../../src/backup/catalog.ts';
import { encodeBatches, partKey, putObject, segmentKey, snapshotKey } from '../../src/backup/format.ts';
import { ReplicaFile } from '../../src/file/replica-file.ts';
import { listBackups, type RecoveryProgress, recoverDatabase } from '../../src/index.ts';
import { newPath } from '../support/replica.ts';
import { StateTree, type Successor } from './state-tree.ts';
import { MemoryStore, recoverIds } from './support.ts';

/** Entry `n` inserts item `n` at `TIMES[n]`. */
const TIMES = [0, 1000, 2000, 3000, 3000, 5000, 6000, 7000];
/** As `[after, last]`. A deposed leader has stored the second. */
const SEGMENTS = [
  [1, 3],
  [1, 2],
  [3, 5],
  [5, 6],
  [6, 7],
] as const;
const upTo = (count: number): number[] => Array.from({ length: count }, (_, at) => at + 1);
const { signal } = new AbortController();

class BuiltStore extends MemoryStore {
  readonly times: number[] = [...TIMES];
  readonly #entries: Successor[];

  constructor(t: TestContext) {
    super();
    const tree = new StateTree(newPath(t));
    this.#entries = [{ entry: new Uint8Array(0), state: tree.root }];
    for (const index of upTo(TIMES.length - 1)) {
      this.#entries.push(tree.next(this.#at(index - 1).state));
    }
  }

  keyOf([after, last]: readonly [number, number], clockOffsetMs = 0): string {
    return segmentKey({
      clusterId: 'cluster',
      from: this.#pointAt(after),
      to: this.#pointAt(last),
      id: '0a',
      clockOffsetMs,
    });
  }

  async addSegment(range: readonly [number, number], clockOffsetMs = 0, [after, last] = range): Promise<void> {
    const batches = upTo(last).map((index) => ({ ...this.#pointAt(index), batch: this.#at(index).entry }));
    await putObject(this, this.keyOf(range, clockOffsetMs), encodeBatches(batches.slice(after)), signal);
  }

  async addSnapshot(index: number, clusterId = 'cluster', contentsIndex = index): Promise<void> {
    const snapshot = {
      clusterId,
      point: this.#pointAt(index),
      id: '0b',
      positionOffset: 0,
      partCount: 1,
      clockOffsetMs: 0,
    };
    await putObject(this, partKey(snapshot, 0), gzipSync(this.#at(contentsIndex).state.copy), signal);
    await putObject(this, snapshotKey(snapshot), new Uint8Array(0), signal);
  }

  #at(index: number): Successor {
    return this.#entries[index] ?? assert.fail(`no entry ${index}`);
  }

  #pointAt(index: number) {
    return { index, timeMs: this.times[index] ?? 0, checksum: this.#at(index).state.checksum };
  }
}

async function newStore(t: TestContext): Promise<BuiltStore> {
  const store = new BuiltStore(t);
  await Promise.all([store.addSnapshot(1), store.addSnapshot(5), ...SEGMENTS.map((range) => store.addSegment(range))]);
  return store;
}

async function periodsIn(store: MemoryStore): Promise<string> {
  return (await listBackups(store)).map(({ from, to }) => `${from.position}-${to.position}`).join(' ');
}

function expire(store: MemoryStore, retentionMs: number, clusterId = 'cluster'): Promise<void> {
  return deleteExpired({ store, clusterId }, { retentionMs, snapshotIntervalMs: 4000 }, async () => []);
}

test('restores exactly the transactions up to a time or a position', async (t) => {
  const store = await newStore(t);
  for (const [timeMs, count] of Object.entries({ 1000: 1, 1999: 1, 2999: 2, 3000: 4, 5000: 5, 6999: 6, 9000: 7 })) {
    assert.deepEqual(await recoverIds(t, { store, time: new Date(Number(timeMs)) }), upTo(count), timeMs);
  }
  for (const position of [1, 3, 7]) {
    assert.deepEqual(await recoverIds(t, { store, position }), upTo(position));
  }
});

test('the recent states are the same whether their snapshot is an hour or a year old', async (t) => {
  const scope = { store: await newStore(t), clusterId: 'cluster' };
  const listings = t.mock.method(scope.store, 'list');
  const periodsAfter = async (hours: number) =>
    (await readRecentChain(scope, { snapshotCount: 1, untilTimeMs: hours * 3_600_000 })).periods;
  assert.deepEqual(await periodsAfter(365 * 24), await periodsAfter(1));
  assert.ok(listings.mock.callCount() < 20);
});

test('reports its progress, what it restored, and whether the backup ends there', async (t) => {
  const [store, steps] = [await newStore(t), [] as string[]];
  const onProgress = ({ step, done, total }: RecoveryProgress) => steps.push(`${step} ${done}/${total}`);
  const report = await recoverDatabase({ store, to: `${newPath(t)}-a`, time: new Date(4000), onProgress });
  assert.deepEqual(report, { clusterId: 'cluster', time: new Date(3000), position: 4, isLatest: false });
  assert.deepEqual(steps, ['snapshot 1/1', 'log 1/2', 'log 2/2']);
  assert.equal((await recoverDatabase({ store, to: `${newPath(t)}-b`, time: new Date(8000) })).isLatest, true);
  assert.equal((await recoverDatabase({ store, to: `${newPath(t)}-c`, position: 7 })).isLatest, true);
});

test('rejects what the backup does not cover, and never replaces a file', async (t) => {
  const store = await newStore(t);
  await assert.rejects(recoverIds(t, { store, time: new Date(999) }), /before the oldest backup.*00:00:01\.000Z/);
  await assert.rejects(recoverIds(t, { store, position: 8 }), /after the end of the backup, position 7/);
  await assert.rejects(recoverIds(t, { store, clusterId: 'other' }), /no backup was found/);
  await assert.rejects(recoverIds(t, { store, time: new Date('yesterday') }), TypeError);
  await assert.rejects(recoverIds(t, { store, time: new Date(1000), position: 1 }), TypeError);
  const to = `${newPath(t)}-existing`;
  writeFileSync(to, 'precious');
  await assert.rejects(recoverDatabase({ store, to }), /already exists/);
  assert.equal(readFileSync(to, 'utf8'), 'precious');
});

test('a corrupt, truncated, misplaced or missing object, or an abort, leaves no file behind', async (t) => {
  const store = await newStore(t);
  const to = `${newPath(t)}-recovered`;
  const before = readdirSync(dirname(to));
  const options = { store, to, position: 4 };
  for (const key of [store.keysIn('pages/')[0] ?? '', store.keyOf([3, 5])]) {
    const bytes = store.objects.get(key) ?? new Uint8Array(0);
    const flipped = Uint8Array.from(bytes, (byte, at) => (at === 30 ? byte ^ 1 : byte));
    for (const damaged of [flipped, bytes.subarray(0, -1), new Uint8Array(0), store.objects.get(store.keyOf([6, 7]))]) {
      store.objects.set(key, damaged ?? bytes);
      await assert.rejects(recoverDatabase(options), { code: 'CORRUPTION', message: /does not match its checksum/ });
    }
    store.objects.delete(key);
    await assert.rejects(recoverDatabase(options), /has a gap/);
    store.objects.set(key, bytes);
  }
  const aborting = new AbortController();
  const aborted = recoverDatabase({ ...options, signal: aborting.signal, onProgress: () => aborting.abort() });
  await assert.rejects(aborted, { name: 'AbortError' });
  assert.deepEqual(readdirSync(dirname(to)), before);
});

test('a download that breaks off or arrives truncated does not end a restore', async (t) => {
  const store = new BuiltStore(t);
  await store.addSnapshot(1);
  await store.addSegment([1, 3]);
  const [get, faults] = [store.get.bind(store), ['reset', 'truncated', 'none', 'reset']];
  store.get = async (key) => {
    const fault = faults.shift();
    assert.notEqual(fault, 'reset');
    return (await get(key))?.subarray(fault === 'truncated' ? 1 : 0) ?? null;
  };
  assert.deepEqual([await recoverIds(t, { store }), faults], [upTo(3), []]);
});

test('an object that is intact, but does not result in the checksum in its name, is rejected', async (t) => {
  const store = await newStore(t);
  await store.addSegment([6, 7], 0, [6, 6]);
  await assert.rejects(recoverIds(t, { store }), { code: 'CORRUPTION', message: /results in the checksum/ });
  await store.addSnapshot(1, 'cluster', 2);
  await assert.rejects(recoverIds(t, { store, position: 1 }), {
    code: 'CORRUPTION',
    message: /results in the checksum/,
  });
});

test('uses an older snapshot in place of a damaged one, and names the gap of a missing segment', async (t) => {
  const store = await newStore(t);
  store.objects.set(store.keysIn('pages/')[1] ?? '', new Uint8Array(0));
  assert.deepEqual(await recoverIds(t, { store }), upTo(7));
  store.objects.delete(store.keyOf([3, 5]));
  assert.equal(await periodsIn(store), '1-3 5-7');
  const between = /has a gap from \S+:03\.000Z \(position 3\) to \S+:05\.000Z \(position 5\)/;
  await assert.rejects(recoverIds(t, { store, time: new Date(4000) }), between);
  await assert.rejects(recoverIds(t, { store, position: 4 }), between);
  store.objects.delete(store.keysIn('pages/')[1] ?? '');
  assert.equal(await periodsIn(store), '1-3');
  await assert.rejects(recoverIds(t, { store }), {
    code: 'CORRUPTION',
    message: /\(position 3\) to its end.*position 7/,
  });
  assert.deepEqual(await recoverIds(t, { store, position: 3 }), upTo(3));
});

test('history leaves out a marked object only while it is damaged, and a restore ignores marks', async (t) => {
  const store = await newStore(t);
  const [segment, [snapshot = ''], [part = '']] = [
    store.keyOf([6, 7]),
    store.keysIn('snapshots/'),
    store.keysIn('pages/'),
  ];
  const whole = await periodsIn(store);
  for (const [marked, damaged, periods] of [
    [segment, segment, '1-6'],
    [snapshot, part, '5-7'],
  ] as const) {
    const intact = store.objects.get(damaged) ?? assert.fail();
    await store.put(`damaged/${marked}`, new Uint8Array(0));
    store.objects.set(damaged, intact.subarray(1));
    assert.equal(await periodsIn(store), periods);
    store.objects.set(damaged, intact);
    assert.equal(await periodsIn(store), whole);
  }
  assert.deepEqual(await recoverIds(t, { store }), upTo(7));
});

test('never chooses between clusters, even if only one has written at the time', async (t) => {
  const store = await newStore(t);
  await store.addSnapshot(7, 'drill');
  for (const target of [{}, { time: new Date(2000) }, { position: 2 }]) {
    await assert.rejects(recoverIds(t, { store, ...target }), /several clusters.*: cluster, drill/);
  }
  assert.deepEqual(await recoverIds(t, { store, clusterId: 'cluster', position: 2 }), upTo(2));
});

test('selects by the corrected time after a clock was set forward or back', async (t) => {
  const expected = [
    [60_000, { 2500: 2, 30000: 3, 64000: 4, 65500: 5, 67000: 7 }],
    [-3500, { 1200: 4, 2000: 5, 3000: 6, 3500: 7 }],
  ] as const;
  for (const [offsetMs, counts] of expected) {
    const store = new BuiltStore(t);
    await Promise.all([store.addSnapshot(1), store.addSegment([1, 3]), store.addSegment([3, 7], offsetMs)]);
    for (const [timeMs, count] of Object.entries(counts)) {
      assert.deepEqual(await recoverIds(t, { store, time: new Date(Number(timeMs)) }), upTo(count), timeMs);
    }
  }
});

test('retention keeps what later times need, and foreign objects', async (t) => {
  const store = await newStore(t);
  await store.addSnapshot(7);
  await store.put('log/cluster/notes.txt', new Uint8Array(0));
  const all = store.keysIn('');
  await expire(store, 2001);
  await expire(store, 1, 'other');
  assert.deepEqual(store.keysIn(''), all);
  await expire(store, 2000);
  assert.deepEqual(store.keysIn('log/'), [store.keyOf([5, 6]), store.keyOf([6, 7]), 'log/cluster/notes.txt']);
  assert.deepEqual([store.keysIn('pages/').length, store.keysIn('snapshots/').length], [2, 2]);
  assert.deepEqual(await recoverIds(t, { store, time: new Date(6000) }), upTo(6));
  await assert.rejects(recoverIds(t, { store, time: new Date(4999) }), /before the oldest backup/);
});

test('retention keeps an older snapshot if the segments bypass that of a deposed leader', async (t) => {
  const store = await newStore(t);
  await store.addSnapshot(2);
  await expire(store, 3000);
  assert.equal(await periodsIn(store), '1-7');
});

test('one wrong reading of the clock expires nothing', async (t) => {
  const store = await newStore(t);
  store.times[7] = 1e12;
  await store.addSnapshot(7);
  await expire(store, 8000);
  assert.equal(await periodsIn(store), '1-7');
});

test('a recovery fails if its last checkpoint is skipped', async (t) => {
  const store = await newStore(t);
  t.mock.method(ReplicaFile.prototype, 'checkpoint', () => false);
  await assert.rejects(recoverIds(t, { store }), { code: 'STORAGE', message: /cannot complete/ });
});

test('more objects are deleted than S3 accepts in one request', async (t) => {
  const store = new MemoryStore();
  await Promise.all(upTo(2500).map((number) => store.put(`log/${number}`, new Uint8Array(0))));
  const { mock } = t.mock.method(store, 'delete');
  await deleteKeys({ store }, store.keysIn(''));
  assert.deepEqual(store.keysIn(''), []);
  assert.ok(mock.calls.every(({ arguments: [keys] }) => keys.length <= 1000));
});
