import assert from 'node:assert/strict';
import { existsSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { describe, type TestContext, test } from 'node:test';
import { NodeProcess } from '../../../../../../test/support/node-process.ts';
import { temporaryDirectory } from '../../../../../../test/support/temporary-directory.ts';
import { until } from '../../../../../../test/support/until.ts';
import { LmdbStateMachine, openStateReader } from '../../../../../lmdb/src/index.ts';
import { MemHub } from '../../../../src/adapters/network/memory/index.ts';
import { type DurableStorage, openDurableStorage } from '../../../../src/adapters/storage/data-directory.ts';
import { MemStateMachine } from '../../../../src/adapters/storage/memory/index.ts';
import { isDirectoryInUse } from '../../../../src/adapters/system/directory-lock.ts';
import { NoSpaceError } from '../../../../src/base/errors.ts';
import type { LogStore } from '../../../../src/base/ports/log-store.ts';
import type { StateMachine } from '../../../../src/base/ports/state-machine.ts';
import { encodeBatch, NO_TAG } from '../../../../src/codec/batch.ts';
import { encodePlain } from '../../../../src/codec/session-bytes.ts';
import { blankEntry, type Entry, membershipEntry, normalEntry } from '../../../../src/core/entry.ts';
import { logId } from '../../../../src/core/ids.ts';
import type { Membership } from '../../../../src/core/membership/membership.ts';
import { msgpackCodec } from '../../../../src/data/msgpack-codec.ts';
import type { ConsensusNode } from '../../../../src/node/consensus-node.ts';
import { ConsensusNodeBuilder } from '../../../../src/node/consensus-node-builder.ts';
import { inspectStorage } from '../../../../src/offline/index.ts';
import { Driven } from '../../../support/driven.ts';
import { basicNode, unbatched } from '../../../support/fake-node.ts';

type Add = number;
type Node = ConsensusNode<Add, number>;

const CODEC = msgpackCodec<Add, number>();
const CLUSTER = { nodeId: 1, clusterName: 'test', newInstanceId: 'store-1' };
const IDENTITY = { nodeId: 1, instanceId: 'store-1', clusterId: 'c', clusterName: 'test' };
const CONFIG = { clusterName: 'test', heartbeatIntervalMs: 20, electionTimeoutMinMs: 100, electionTimeoutMaxMs: 200 };

describe('openDurableStorage', () => {
  test('creates the directory and locks it until it is closed', async () => {
    const directory = join(temporaryDirectory(), 'a', 'b');
    const storage = await openDurableStorage({ directory });
    await assert.rejects(openDurableStorage({ directory }), (error: Error) => {
      assert.match(error.message, new RegExp(`${directory} is in use`));
      return true;
    });
    await storage.close();
    await storage.close();
    await (await openDurableStorage({ directory })).close();
  });

  test('has unlocked the directory by the time it reports that the log is missing', async (t) => {
    const directory = temporaryDirectory();
    const first = await openDurableStorage({ directory });
    await first.logStore.open(CLUSTER);
    await first.close();
    rmSync(join(directory, 'log'), { recursive: true });
    const { logStore, snapshotStore } = await openDurableStorage({ directory });
    // The lock is held until the snapshot store has closed. Make that take longer than a check of the lock.
    t.mock.method(snapshotStore, 'close', async () => {
      for (let count = 0; count < 5; count += 1) {
        assert.equal(await isDirectoryInUse(directory), true);
      }
    });
    await assert.rejects(logStore.open(CLUSTER), { code: 'CORRUPTION' });
    assert.equal(await isDirectoryInUse(directory), false);
  });

  test('rejects writes but serves reads while the disk is full, and accepts writes once there is space', async (t) => {
    const directory = temporaryDirectory();
    const full = await startNode(t, directory, inMemory([]), { minFreeDiskBytes: Number.MAX_SAFE_INTEGER });
    await full.bootstrap();
    // The node reports its own disk before it leads. Only the leader's alarm, which has this message, rejects writes.
    const alarm = new NoSpaceError([1], Number.MAX_SAFE_INTEGER).message;
    await until(() => full.health().reasons.some(({ message }) => message === alarm));
    await assert.rejects(full.propose(1), { code: 'NO_SPACE', nodes: [1] });
    assert.equal(await full.read(() => 'read'), 'read');
    await full.shutdown();
    const node = await startNode(t, directory, inMemory([]), { minFreeDiskBytes: 1 });
    await node.wait().state('leader');
    assert.equal(await node.propose(1), 1);
  });

  test('is closed by its node, so that another node in the same process can open it', async (t) => {
    const directory = temporaryDirectory();
    const first = await startNode(t, directory);
    await first.bootstrap();
    await first.propose(1);
    await assert.rejects(startNode(t, directory), { code: 'STORAGE' });
    await first.shutdown();
    const second = await startNode(t, directory);
    await second.wait().state('leader');
    assert.equal(await second.propose(1), 2);
    assert.deepEqual(
      ['log', 'snapshots'].map((name) => existsSync(join(directory, name))),
      [true, true],
    );
  });

  test('rejects the directory of another node or cluster and leaves it usable', async (t) => {
    const directory = temporaryDirectory();
    const node = await startNode(t, directory);
    await node.bootstrap();
    await node.shutdown();
    const others = [
      { nodeId: 2, clusterName: 'test' },
      { nodeId: 1, clusterName: 'other' },
    ];
    for (const { nodeId, clusterName } of others) {
      const { logStore } = await openDurableStorage({ directory });
      await assert.rejects(logStore.open({ nodeId, clusterName, newInstanceId: 'x' }), { code: 'IDENTITY' });
    }
    const again = await startNode(t, directory);
    await again.wait().state('leader');
  });

  test('rejects a second process while the first holds the lock, and admits it once the first is killed', async (t) => {
    const directory = temporaryDirectory();
    const child = new NodeProcess(t, [join(import.meta.dirname, 'hold-directory.ts'), directory]);
    await child.nextMessage();
    await assert.rejects(openDurableStorage({ directory }), { code: 'STORAGE', message: /in use by another process/ });
    await child.kill();
    await (await openDurableStorage({ directory })).close();
  });
});

describe('acknowledged data is recovered byte for byte', () => {
  test('after a close', async () => {
    const directory = temporaryDirectory();
    const storage = await openDurableStorage({ directory });
    const log = await openLog(storage);
    await log.saveIdentity(IDENTITY);
    await log.saveHardState({ term: 7, votedFor: 3, promiseMs: 0, lostUpTo: null });
    await log.append(adds(1, 1, 100));
    await log.append(adds(7, 100, 200));
    await log.saveCommitted(logId(7, 150));
    await log.truncate(180);
    await log.purge(logId(1, 40));
    await storage.snapshotStore.open(IDENTITY);
    const meta = {
      id: 's',
      lastLogId: logId(1, 40),
      lastTimeMs: 5,
      membership: { logId: logId(1, 1), membership: of([1]) },
    };
    const writer = await storage.snapshotStore.create(meta, 'codec');
    await writer.write(new Uint8Array(100_000).fill(3));
    const published = await writer.publish();
    await storage.close();

    const reopened = await openDurableStorage({ directory });
    const { sizes, ...state } = await reopened.logStore.open({ ...CLUSTER, newInstanceId: 'ignored' });
    assert.equal(sizes?.at(-1)?.lastIndex, 179);
    assert.deepEqual(structuredClone(state), {
      identity: IDENTITY,
      formatVersion: 1,
      hardState: { term: 7, votedFor: 3, promiseMs: 0, lostUpTo: null },
      committed: logId(7, 150),
      lastPurged: logId(1, 40),
      lastLogId: logId(7, 179),
    });
    const expected = [...adds(1, 41, 100), ...adds(7, 100, 180)];
    assert.deepEqual(await reopened.logStore.read(1, 1000, 1e9), expected);
    assert.deepEqual(await reopened.snapshotStore.open(IDENTITY), published);
    await reopened.close();
  });

  test('after kill -9 immediately following each acknowledgement', async (t) => {
    const directory = temporaryDirectory();
    for (let run = 1; run <= 5; run += 1) {
      const child = new NodeProcess(t, [join(import.meta.dirname, 'counter-process.ts'), directory]);
      const sum = await child.nextMessage();
      await child.kill();
      assert.equal(sum, run, 'each run finds the write that the previous run had acknowledged');
    }
  });
});

describe('a node that starts from a data directory', () => {
  test('stays uninitialized if the directory is empty', async (t) => {
    const node = await startNode(t, temporaryDirectory());
    assert.equal(node.isInitialized(), false);
    assert.deepEqual(node.metrics().lastApplied, logId(0, 0));
  });

  test('applies the committed entries of its log, and the rest once it is leader', async (t) => {
    const directory = temporaryDirectory();
    await prepare(directory, async (log) => {
      await log.append([membershipEntry(logId(1, 1), 0, of([1])), ...adds(1, 2, 6)]);
      await log.saveCommitted(logId(1, 4));
    });
    const sums: number[] = [];
    const node = await startNode(t, directory, inMemory(sums));
    assert.deepEqual(sums.slice(0, 3), [1, 2, 3]);
    await node.wait().state('leader');
    await node.ensureLinearizable();
    assert.deepEqual(sums, [1, 2, 3, 4]);
  });

  test('restores state and membership from a snapshot when the log is fully purged', async (t) => {
    const directory = temporaryDirectory();
    const first = await startNode(t, directory, inMemory([]), { maxInSnapshotLogToKeep: 0 });
    await first.bootstrap();
    for (let i = 0; i < 5; i += 1) {
      await first.propose(1);
    }
    await first.raft.trigger().snapshot();
    await first.raft.trigger().purgeLog(first.metrics().lastApplied.index);
    await first.wait().purged(first.metrics().lastApplied);
    await first.shutdown();
    const again = await startNode(t, directory);
    assert.deepEqual(again.voterIds(), [1]);
    await again.wait().state('leader');
    assert.equal(await again.propose(1), 6);
  });

  test('rejects a log that is behind the state, because an older copy may have lost votes and entries', async (t) => {
    const directory = temporaryDirectory();
    await prepare(directory, (log) => log.append([membershipEntry(logId(1, 1), 0, of([1])), ...adds(1, 2, 4)]));
    await prepareState(directory, [membershipEntry(logId(1, 1), 0, of([1])), ...adds(1, 2, 10)]);
    const [problem] = (await inspectStorage({ directory, openStateReader })).issues.map((finding) => finding.problem);
    assert.equal(problem, 'the log ends at 1:3, but the state is at 1:9: the log is an older copy');
    await assert.rejects(startNode(t, directory, onDisk(directory)), { code: 'CORRUPTION', message: /an older copy/ });
  });

  test('resumes after the last applied entry when the state is behind the log', async (t) => {
    const directory = temporaryDirectory();
    const log = [membershipEntry(logId(1, 1), 0, of([1])), ...adds(1, 2, 10)];
    await prepare(directory, async (store) => {
      await store.append(log);
      await store.saveCommitted(logId(1, 9));
    });
    await prepareState(directory, log.slice(0, 5));
    const node = await startNode(t, directory, onDisk(directory));
    assert.deepEqual(node.metrics().lastApplied, logId(1, 9));
    await node.wait().state('leader');
    assert.equal(await node.propose(1), 9);
  });

  test('uses an uncommitted joint membership from its log', async (t) => {
    const directory = temporaryDirectory();
    const joint: Membership = { ...of([1, 2]), configs: [[1], [1, 2]] };
    await prepare(directory, async (log) => {
      await log.append([membershipEntry(logId(1, 1), 0, of([1])), blankEntry(logId(1, 2), 0)]);
      await log.append([membershipEntry(logId(1, 3), 0, joint)]);
      await log.saveCommitted(logId(1, 2));
    });
    const node = await startNode(t, directory);
    assert.deepEqual(node.metrics().membership.membership.configs, [[1], [1, 2]]);
    // Node 2 is not running, so the second configuration has no majority.
    await assert.rejects(node.propose(1, { timeoutMs: 500 }));
    assert.deepEqual(node.metrics().lastApplied, logId(1, 2));
  });
});

function of(voters: readonly number[]): Membership {
  return { retainRemoved: false, configs: [[...voters]], nodes: new Map(voters.map((id) => [id, basicNode(id)])) };
}

function adds(term: number, fromIndex: number, toIndex: number): Entry[] {
  return Array.from({ length: toIndex - fromIndex }, (_, offset) =>
    normalEntry(logId(term, fromIndex + offset), 1, encodeBatch(NO_TAG, [encodePlain(CODEC, 1)])),
  );
}

/** A counter that records every result in `sums`. */
function inMemory(sums: number[]): StateMachine<Add, number> {
  return new MemStateMachine<{ sum: number }, Add, number>({
    initialState: () => ({ sum: 0 }),
    apply(state, add) {
      state.sum += add;
      sums.push(state.sum);
      return state.sum;
    },
  });
}

function onDisk(directory: string): LmdbStateMachine<Add, number> {
  return new LmdbStateMachine<Add, number>({
    directory: join(directory, 'state'),
    apply(transaction, add) {
      const table = transaction.table<string, number>('sums');
      const sum = (table.get('sum') ?? 0) + add;
      table.put('sum', sum);
      return sum;
    },
  });
}

async function startNode(
  t: TestContext,
  directory: string,
  stateMachine: StateMachine<Add, number> = inMemory([]),
  config: object = {},
): Promise<Node> {
  const storage = await openDurableStorage({ directory });
  const node = await new ConsensusNodeBuilder<Add, number>(1, 'n1')
    .withConfig({ ...CONFIG, ...config })
    .buildWith(storage, stateMachine, new MemHub().network('n1'));
  t.after(() => node.shutdown());
  return node;
}

async function openLog({ logStore }: DurableStorage): Promise<LogStore> {
  await logStore.open(CLUSTER);
  return logStore;
}

/** Writes a log as a cluster member would. */
async function prepare(directory: string, write: (log: LogStore) => Promise<void>): Promise<void> {
  const storage = await openDurableStorage({ directory });
  const log = await openLog(storage);
  await log.saveIdentity(IDENTITY);
  await log.saveHardState({ term: 1, votedFor: 1, promiseMs: 0, lostUpTo: null });
  await write(log);
  await storage.close();
}

async function prepareState(directory: string, entries: readonly Entry[]): Promise<void> {
  const machine = new Driven(onDisk(directory));
  await machine.open(IDENTITY);
  await machine.apply(entries.map(unbatched));
  await machine.close();
}
