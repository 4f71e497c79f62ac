/** The offline tools and the recovery of a log in which entries occupy several indexes. */
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { MemLogStore } from '../../src/adapters/storage/memory/mem-storage.ts';
import { FileLogStore } from '../../src/adapters/storage/wal/file-log-store.ts';
import type { LogStore } from '../../src/base/ports/log-store.ts';
import { planRecovery } from '../../src/base/storage/recovery-plan.ts';
import { encodeBatch, NO_TAG } from '../../src/codec/batch.ts';
import { type Entry, normalEntry } from '../../src/core/entry.ts';
import { INITIAL_HARD_STATE } from '../../src/core/hard-state.ts';
import { type LogIndex, logId, NO_LOG_ID, type Term } from '../../src/core/ids.ts';
import { msgpackCodec } from '../../src/data/msgpack-codec.ts';
import { discardLogTo } from '../../src/engine/discard-log.ts';
import { findBoundaries } from '../../src/engine/recovery/recovery.ts';
import { inspectStorage, verifyStorage } from '../../src/offline/inspect.ts';
import { recoverQuorum } from '../../src/offline/recover-quorum.ts';
import { Workspace } from './durable-cluster.ts';

const OWNER = { nodeId: 1, clusterName: 'test', newInstanceId: 'instance' };
const HARD_STATE = { ...INITIAL_HARD_STATE, term: 3 };

/** Each request is one byte: its index. */
function batch(term: Term, index: LogIndex, count: number): Entry {
  const requests = Array.from({ length: count }, (_, offset) => Uint8Array.of(index + offset));
  return normalEntry(logId(term, index), 0, encodeBatch(NO_TAG, requests), count);
}

/** Writes the indexes 1 to 4, 5 to 10, and 11 to 13. The last batch is not committed. */
async function fill(store: LogStore): Promise<LogStore> {
  await store.open(OWNER);
  await store.saveHardState(HARD_STATE);
  await store.append([batch(1, 1, 4), batch(2, 5, 6), batch(3, 11, 3)]);
  await store.saveCommitted(logId(2, 10));
  return store;
}

async function prepareDirectory(t: TestContext): Promise<string> {
  const workspace = await Workspace.prepare(t);
  const directory = workspace.at('source');
  await (await fill(new FileLogStore({ directory: join(directory, 'log') }))).close();
  return directory;
}

test('verifyStorage counts the indexes of batches', async (t) => {
  const directory = await prepareDirectory(t);
  const { issues, entryCount, nextStart } = await verifyStorage({ directory });
  assert.deepEqual([issues, entryCount, nextStart?.committed], [[], 13, logId(2, 10)]);
});

test('inspectStorage returns single requests from within batches', async (t) => {
  const directory = await prepareDirectory(t);
  const { entries } = await inspectStorage({ directory, fromIndex: 9, toIndex: 13 });
  assert.deepEqual(
    entries.map(({ logId: { term, index }, payload }) => [term, index, ...payload]),
    [
      [2, 9, 9],
      [2, 10, 10],
      [3, 11, 11],
      [3, 12, 12],
    ],
  );
});

test('skipEntry discards one request of a batch, and keeps the others at their indexes', async (t) => {
  const workspace = await Workspace.prepare(t);
  const running = await workspace.single(0);
  const written = await Promise.all([...'abcd'].map((key, value) => running.node.clientWrite({ key, value })));
  const indexes = written.map(({ logId: { index } }) => index);
  await workspace.stop(running);
  const directory = workspace.directory(1);
  await workspace.removeSnapshots(directory);
  const skipEntry = indexes[2] ?? 0;
  const store = new FileLogStore({ directory: join(directory, 'log') });
  await store.open({ ...OWNER, clusterName: running.node.raft.config().clusterName });
  const [entry] = await store.read(skipEntry, skipEntry + 1, 1);
  await store.close();
  assert.deepEqual([entry?.logId.index, entry?.count], [indexes[0], 4]);
  const { plan } = await recoverQuorum({ directory, nodeId: 1, skipEntry });
  assert.deepEqual(msgpackCodec().decodeRequest(plan.skipped?.payload ?? assert.fail()), { key: 'c', value: 2 });
  const { entries } = await inspectStorage({ directory, fromIndex: skipEntry + 1, limit: 1 });
  assert.deepEqual(msgpackCodec().decodeRequest(entries[0]?.payload ?? assert.fail()), { key: 'd', value: 3 });
  const { state } = await workspace.start(1);
  assert.deepEqual([...state().keys()], ['a', 'b', 'd']);
});

test('a start finds the first index of each term in a log that is purged within a batch', async () => {
  const store = await fill(new MemLogStore());
  await store.purge(logId(1, 2));
  assert.deepEqual(await findBoundaries(store, logId(1, 2), logId(3, 13)), [logId(1, 3), logId(2, 5), logId(3, 11)]);
});

test('a start replays the rest of the batch within which the state stopped', () => {
  const plan = planRecovery({
    hardState: HARD_STATE,
    lastPurged: NO_LOG_ID,
    lastLogId: logId(3, 13),
    committed: NO_LOG_ID,
    hasCommittedEntry: false,
    applied: logId(2, 7),
    entryAtApplied: logId(2, 10),
    snapshot: null,
    isStateDurable: true,
    bumpIndex: null,
  });
  assert.deepEqual([plan.problems, plan.discardLog, plan.committed], [[], false, logId(2, 10)]);
});

test('a log is discarded for a snapshot that ends within one of its conflicting batches', async () => {
  const store = await fill(new MemLogStore());
  await discardLogTo(store, logId(4, 12));
  await store.append([batch(4, 13, 2)]);
  assert.deepEqual(await store.read(1, 100, 1_000_000), [batch(4, 13, 2)]);
});
