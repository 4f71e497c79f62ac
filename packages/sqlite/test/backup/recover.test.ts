/** Recovery from stores that are built here, so that times and the boundaries of segments are exact. */
import assert from 'node:assert/strict';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname } from 'node:path';
import { type TestContext, test } from 'node:test';
import { gzipSync } from 'node:zlib';
import { deleteBefore } from '../../src/backup/catalog.ts';
import {
  encodeBatches,
  type LoggedBatch,
  partKey,
  putObject,
  segmentKey,
  snapshotKey,
} from '../../src/backup/format.ts';
import { createDatabaseFile } from '../../src/file/database-file.ts';
import { ReplicaFile } from '../../src/file/replica-file.ts';
import { type RecoveryProgress, recoverDatabase } from '../../src/index.ts';
import { Replica } from '../../src/replica/replica.ts';
import { newPath } from '../support/replica.ts';
import { MemoryStore, recoverIds } from './support.ts';

/** Entry `n` inserts item `n` at `TIMES[n]`. */
const TIMES = [0, 1000, 2000, 3000, 3000, 5000, 6000, 7000];
const SNAPSHOTS = [1, 5];
/** As `[after, last]`. A deposed leader has stored the second. */
const SEGMENTS = [
  [1, 3],
  [1, 2],
  [3, 6],
  [6, 7],
] as const;
const generation = 'cluster/0a';
const pointAt = (index: number) => ({ index, term: 1, timeMs: TIMES[index] ?? 0 });
const segmentOf = ([afterIndex, last]: readonly [number, number]): string =>
  segmentKey({ generation, afterIndex, point: pointAt(last) });
const upTo = (count: number): number[] => Array.from({ length: count }, (_, at) => at + 1);

async function newStore(t: TestContext): Promise<MemoryStore> {
  const [store, path, { signal }] = [new MemoryStore(), `${newPath(t)}-source`, new AbortController()];
  createDatabaseFile(path);
  const file = ReplicaFile.open(path);
  const replica = Replica.open(file);
  const batches: LoggedBatch[] = [];
  for (const index of upTo(TIMES.length - 1)) {
    const text = `CREATE TABLE IF NOT EXISTS item (id); INSERT INTO item VALUES (${index})`;
    const { entry } = replica.execute([(writer) => writer.exec(text)], new Uint8Array(0));
    replica.apply(entry);
    batches.push({ ...pointAt(index), batch: entry });
    if (SNAPSHOTS.includes(index)) {
      file.checkpoint();
      const pages = Buffer.concat([
        ...upTo(file.pageCount).map((number) => file.readPage(number).bytes),
        Buffer.from(file.checksum, 'hex'),
      ]);
      const snapshot = {
        generation,
        point: pointAt(index),
        id: '0b',
        offset: 0,
        partCount: 1,
        sizeBytes: pages.length,
      };
      await putObject(store, partKey(snapshot, 0), gzipSync(pages), signal);
      await putObject(store, snapshotKey(snapshot), new Uint8Array(0), signal);
    }
  }
  file.close();
  for (const segment of SEGMENTS) {
    await putObject(store, segmentOf(segment), encodeBatches(batches.slice(...segment)), signal);
  }
  return store;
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

test('reports its progress, what it restored, and whether the backup ends there', async (t) => {
  const [store, steps] = [await newStore(t), [] as string[]];
  const onProgress = ({ step, done, total }: RecoveryProgress) => steps.push(`${step} ${done}/${total}`);
  const report = await recoverDatabase({ store, to: `${newPath(t)}-a`, time: new Date(4000), onProgress });
  assert.deepEqual(report, { clusterId: 'cluster', time: new Date(3000), position: 4, isLatest: false });
  assert.deepEqual(steps, ['snapshot 1/1', 'log 1/2', 'log 2/2']);
  assert.equal((await recoverDatabase({ store, to: `${newPath(t)}-b`, time: new Date(8000) })).isLatest, true);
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
  for (const key of [store.keysIn('pages/')[0] ?? '', segmentOf([3, 6])]) {
    const bytes = store.objects.get(key) ?? new Uint8Array(0);
    const flipped = Uint8Array.from(bytes, (byte, at) => (at === 30 ? byte ^ 1 : byte));
    for (const damaged of [flipped, bytes.subarray(0, -1), new Uint8Array(0), store.objects.get(segmentOf([6, 7]))]) {
      store.objects.set(key, damaged ?? bytes);
      await assert.rejects(recoverDatabase(options), { code: 'CORRUPTION', message: /does not match its checksum/ });
    }
    store.objects.delete(key);
    await assert.rejects(recoverDatabase(options), { code: 'CORRUPTION', message: /is incomplete/ });
    store.objects.set(key, bytes);
  }
  const aborting = new AbortController();
  const aborted = recoverDatabase({ ...options, signal: aborting.signal, onProgress: () => aborting.abort() });
  await assert.rejects(aborted, { name: 'AbortError' });
  assert.deepEqual(readdirSync(dirname(to)), before);
});

test('what precedes a missing segment, or needs another snapshot, can still be restored', async (t) => {
  const store = await newStore(t);
  store.objects.delete(store.keysIn('pages/')[1] ?? '');
  const marker = store.keysIn('snapshots/')[1] ?? '';
  await assert.rejects(recoverIds(t, { store }), new RegExp(`delete ${marker} to restore from the previous`));
  store.objects.delete(marker);
  assert.deepEqual(await recoverIds(t, { store }), upTo(7));
  store.objects.delete(segmentOf([3, 6]));
  await assert.rejects(recoverIds(t, { store, time: new Date(3000) }), /can be restored up to position 3/);
  assert.deepEqual(await recoverIds(t, { store, position: 3 }), upTo(3));
});

test('a time between two generations can be restored unless entries are missing between them', async (t) => {
  const [store, { signal }] = [await newStore(t), new AbortController()];
  const beginGeneration = (name: string, index: number): Promise<void> => {
    const point = { index, term: 1, timeMs: 9000 };
    const snapshot = { generation: `cluster/${name}`, point, id: '0c', offset: 0, partCount: 1, sizeBytes: 0 };
    return putObject(store, snapshotKey(snapshot), new Uint8Array(0), signal);
  };
  await beginGeneration('0d', 8);
  await assert.rejects(recoverIds(t, { store, time: new Date(8000) }), /has a gap/);
  await beginGeneration('0e', 7);
  assert.deepEqual(await recoverIds(t, { store, time: new Date(8000) }), upTo(7));
});

test('retention keeps what later times need, the newest snapshot, and foreign objects', async (t) => {
  const store = await newStore(t);
  await store.put('log/cluster/notes.txt', new Uint8Array(0));
  const all = store.keysIn('');
  await deleteBefore({ store, clusterId: 'cluster' }, 4999);
  await deleteBefore({ store, clusterId: 'other' }, 9000);
  assert.deepEqual(store.keysIn(''), all);
  await deleteBefore({ store, clusterId: 'cluster' }, 9000);
  assert.deepEqual(store.keysIn('log/'), [segmentOf([6, 7]), segmentOf([3, 6]), 'log/cluster/notes.txt']);
  assert.deepEqual([store.keysIn('pages/').length, store.keysIn('snapshots/').length], [1, 1]);
  assert.deepEqual(await recoverIds(t, { store, time: new Date(6000) }), upTo(6));
  await assert.rejects(recoverIds(t, { store, time: new Date(4999) }), /before the oldest backup/);
});

test('retention keeps the snapshot of a generation that outlasts a newer one of a deposed leader', async (t) => {
  const store = await newStore(t);
  const stray = { generation: 'cluster/0c', point: pointAt(2), id: '0d', offset: 0, partCount: 0, sizeBytes: 0 };
  await putObject(store, snapshotKey(stray), new Uint8Array(0), new AbortController().signal);
  await deleteBefore({ store, clusterId: 'cluster' }, 2500);
  assert.deepEqual(await recoverIds(t, { store, time: new Date(3000) }), upTo(4));
  await deleteBefore({ store, clusterId: 'cluster' }, 5000);
  assert.equal(store.keysIn('snapshots/').length, 1);
});
