/** Memory is reused only when nobody else can refer to it: the buffers of received entries, and the request buffer. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { MemFileSystem } from '../../../../testing/src/simulated/disk/mem-file-system.ts';
import { FileLogStore } from '../../../src/adapters/storage/wal/file-log-store.ts';
import type { LogStore } from '../../../src/base/ports/log-store.ts';
import { decodePooledEntries, encodeRecord, recordOf } from '../../../src/codec/record.ts';
import { type Entry, normalEntry } from '../../../src/core/entry.ts';
import { logId } from '../../../src/core/ids.ts';
import { LogCache } from '../../../src/engine/replication/log-cache.ts';
import { type Cluster, type KvRequest, startCluster } from '../../support/cluster.ts';
import { appendRequest } from '../../support/core-kit.ts';
import { batchOf } from '../../support/fake-node.ts';
import { ScriptedPeers } from '../../support/scripted-peers.ts';

/** An entry as it arrives from the leader. It is larger than the tail that the cache retains. */
function received(index: number): Entry {
  const entry = normalEntry(logId(5, index), 1, batchOf(String(index).repeat(300_000)));
  return decodePooledEntries(encodeRecord(entry), 1)[0] ?? assert.fail();
}

const isReleased = ({ payload }: Entry): boolean => payload.length === 0;

describe('the log cache', () => {
  function filled(mayReuse: boolean): { cache: LogCache; entries: Entry[] } {
    const cache = new LogCache(0, 600_000, { mayReuse });
    const entries = [1, 2, 3, 4, 5].map(received);
    cache.append(entries);
    return { cache, entries };
  }

  test('releases only the entries that it evicts in releaseTo, and that slice never returned', () => {
    const { cache, entries } = filled(true);
    cache.purgeTo(1);
    cache.evictTo(2);
    cache.slice(3, 4);
    cache.borrow(4, 5);
    cache.releaseTo(4);
    cache.truncate(5);
    assert.deepEqual(entries.map(isReleased), [false, false, false, true, false]);
  });

  test('releases nothing if the log store may keep entries', () => {
    const { cache, entries } = filled(false);
    cache.releaseTo(5);
    assert.deepEqual([cache.firstIndex, entries.some(isReleased)], [6, false]);
  });

  test('leaves a released entry unusable for the log and the network', () => {
    const { cache, entries } = filled(true);
    cache.releaseTo(1);
    assert.throws(() => entries.map(recordOf), /entry 1 is used after its buffer was released/);
  });
});

for (const slow of ['disk', 'state machine']) {
  test(`a follower releases an entry only after its slow ${slow} has finished with it`, async () => {
    const peers = new ScriptedPeers();
    const { time, node } = peers;
    Object.assign(node.logStore, { copiesEntries: true });
    await peers.follow();
    const entries: Entry[] = [];
    const appendNext = async (): Promise<void> => {
      const index = entries.length + 2;
      const prevLogId = entries.at(-1)?.logId ?? logId(0, 1);
      entries.push(received(index));
      peers.receive(2, appendRequest(5, { prevLogId, entries: entries.slice(-1), commitIndex: index }));
      await time.runTurns();
    };
    if (slow === 'disk') {
      node.logStore.holdWrites();
    } else {
      node.stateMachine.gate.hold('apply');
    }
    for (let count = 0; count < 3; count += 1) {
      await appendNext();
    }
    assert.deepEqual(entries.map(isReleased), [false, false, false]);
    node.logStore.gate.release();
    node.stateMachine.gate.release();
    await time.until(() => node.runtime.appliedLogId.index === 4);
    await time.runTurns();
    await appendNext();
    assert.deepEqual(entries.map(isReleased), [true, true, true, false]);
  });
}

test('FileLogStore declares that it copies entries, but not for a subclass', () => {
  const options = { directory: '/log', fileSystem: new MemFileSystem() };
  const stores: LogStore[] = [new FileLogStore(options), new (class extends FileLogStore {})(options)];
  assert.deepEqual(
    stores.map(({ copiesEntries }) => copiesEntries),
    [true, false],
  );
});

describe('the request buffer', () => {
  const requestOf = (key: string): KvRequest => ({ key, value: key.repeat(50) });

  function assertApplied(cluster: Cluster, id: number, keys: string): void {
    assert.deepEqual(
      [...keys].map((key) => cluster.value(id, key)),
      [...keys].map((key) => requestOf(key).value),
    );
  }

  test('does not overwrite requests that wait for a leader over several steps', async (t) => {
    const cluster = await startCluster(t, { ids: [1, 2, 3] });
    await cluster.stop(1);
    const calls: Promise<unknown>[] = [];
    for (const key of 'abcd') {
      calls.push(cluster.node(2).propose(requestOf(key)));
      await new Promise<void>((resolve) => cluster.ports.timers.setTimer(1, resolve));
    }
    await Promise.all(calls);
    assertApplied(cluster, 2, 'abcd');
  });

  test('keeps the requests around one that fails, and one that a getter proposes', async (t) => {
    const cluster = await startCluster(t, { ids: [1] });
    const node = cluster.node(1);
    const calls: Promise<unknown>[] = [node.propose(requestOf('a'))];
    // Safe: the request is invalid on purpose.
    calls.push(assert.rejects(node.propose({ key: 'x', value: Symbol() as never }), { code: 'SERIALIZATION' }));
    calls.push(node.propose(requestOf('b')));
    const proposing = {
      key: 'c',
      get value() {
        calls.push(node.propose(requestOf('d')));
        return requestOf('c').value;
      },
    };
    calls.push(node.propose(proposing), node.propose(requestOf('e')));
    await Promise.all(calls);
    assertApplied(cluster, 1, 'abcde');
  });

  test('keeps a request that validate proposes during a step', async (t) => {
    const calls: Promise<unknown>[] = [];
    const validate = ({ key }: KvRequest): void => {
      if (key === 'a') {
        calls.push(cluster.node(2).propose(requestOf('b')));
        // This runs after the step, and before the next one.
        calls.push(Promise.resolve().then(() => cluster.node(2).propose(requestOf('c'))));
      }
    };
    // Only node 2 can win the election. It checks the request when it takes it from its queue.
    const cluster = await startCluster(t, { ids: [1, 2, 3], validate });
    cluster.node(3).raft.runtimeConfig().elect(false);
    await cluster.stop(1);
    await cluster.node(2).propose(requestOf('a'));
    await Promise.all(calls);
    assertApplied(cluster, 2, 'abc');
  });
});
