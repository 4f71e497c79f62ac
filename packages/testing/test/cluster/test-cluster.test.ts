/** Tests of `startTestCluster`: virtual time, faults and error messages. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import type { ApplyContext } from '../../../consensus/src/adapters/storage/memory/index.ts';
import { ConfigError, IndeterminateError } from '../../../consensus/src/base/errors.ts';
import { startTestCluster, type TestCluster, type TestClusterOptions } from '../../src/index.ts';

interface Sale {
  readonly seat: string;
  readonly buyer: string;
}

type Seats = Map<string, string>;

/** A seat can be bought only once. */
const sales = {
  initialState: (): Seats => new Map(),
  apply(seats: Seats, { seat, buyer }: Sale): string {
    const owner = seats.get(seat) ?? buyer;
    seats.set(seat, owner);
    return owner;
  },
};

const start = (
  options: Partial<TestClusterOptions<Seats, Sale, string>> = {},
): Promise<TestCluster<Seats, Sale, string>> => startTestCluster({ ...sales, ...options });

describe('TestCluster', () => {
  test('fails a query that changes the state, even if NODE_ENV is production', async (t) => {
    const { env } = process;
    t.after(() => Object.assign(process, { env }));
    process.env = { ...env, NODE_ENV: 'production' };
    const cluster = await start();
    const leader = await cluster.leader();
    // @ts-expect-error: the query gets a ReadonlyMap.
    const read = leader.read((seats) => seats.set('A1', 'Eve'));
    await assert.rejects(cluster.run(read), /tried to change the state at state\.set\(\)/);
    assert.deepEqual(await cluster.agreedState(), new Map());
  });

  test('rejects a request for which validate returns false', async () => {
    const cluster = await start({ validate: ({ seat }) => seat !== '' });
    const leader = await cluster.leader();
    await assert.rejects(cluster.run(leader.propose({ seat: '', buyer: 'Eve' })), { code: 'INVALID_REQUEST' });
    assert.equal(await cluster.run(leader.propose({ seat: 'A1', buyer: 'Ada' })), 'Ada');
  });

  test('rejects an asynchronous query, and reports its late change of a Map', async () => {
    const cluster = await start();
    const read = (await cluster.leader()).read(async (seats) => (await (seats as Seats)).set('A1', 'Eve'));
    await assert.rejects(cluster.run(read), /synchronously/);
    await assert.rejects(cluster.agreedState(), /the state changed between two requests/);
  });

  test('retains acknowledged writes when the leader crashes and restarts', async () => {
    const cluster = await start();
    const first = await cluster.leader();
    assert.equal(await cluster.run(first.propose({ seat: 'A1', buyer: 'Ada' })), 'Ada');
    cluster.crash(first.nodeId);
    assert.throws(() => cluster.node(first.nodeId), /is not running/);
    assert.throws(() => cluster.state(first.nodeId), /is not running/);
    const second = await cluster.leader();
    assert.notEqual(second.nodeId, first.nodeId);
    assert.equal(await cluster.run(second.propose({ seat: 'A1', buyer: 'Bob' })), 'Ada');
    await cluster.restart(first.nodeId);
    assert.deepEqual(await cluster.agreedState(), new Map([['A1', 'Ada']]));
    assert.deepEqual(cluster.state(first.nodeId), new Map([['A1', 'Ada']]));
  });

  test('retains acknowledged writes when all nodes crash at once', async () => {
    const cluster = await start({ nodes: 5 });
    await cluster.run(cluster.node(4).propose({ seat: 'A1', buyer: 'Ada' }));
    for (const id of cluster.ids) {
      cluster.crash(id);
    }
    await Promise.all(cluster.ids.map((id) => cluster.restart(id)));
    assert.equal((await cluster.agreedState()).get('A1'), 'Ada');
  });

  test('runs identically for the same seed, and differently for another', async () => {
    const leaders = async (seed: number): Promise<string> => {
      const cluster = await start({ nodes: 5, seed });
      const ids: number[] = [];
      for (let crash = 0; crash < 4; crash += 1) {
        const { nodeId } = await cluster.leader();
        ids.push(nodeId);
        cluster.crash(nodeId);
        await cluster.restart(nodeId);
      }
      return ids.join();
    };
    // Run them concurrently to show that clusters are independent.
    const [first, again, ...others] = await Promise.all([1, 1, 2, 3, 4].map(leaders));
    assert.equal(first, again);
    assert.ok(others.some((other) => other !== first));
  });

  test('elects a leader on the majority side of a partition, and converges after healing', async () => {
    const cluster = await start();
    const old = await cluster.leader();
    cluster.partition([old.nodeId]);
    const lost = cluster.run(old.propose({ seat: 'A1', buyer: 'Ada' }));
    const [next] = await Promise.all([cluster.leader(), assert.rejects(lost, IndeterminateError)]);
    assert.notEqual(next.nodeId, old.nodeId);
    await cluster.run(next.propose({ seat: 'A1', buyer: 'Bob' }));
    assert.equal(cluster.state(old.nodeId).size, 0);
    cluster.heal();
    await cluster.until(() => cluster.state(old.nodeId).get('A1') === 'Bob');
    assert.deepEqual(await cluster.agreedState(), new Map([['A1', 'Bob']]));
  });

  test('replaces a node that lost its data', async () => {
    const cluster = await start({ config: { snapshotLogsSinceLast: 5, maxInSnapshotLogToKeep: 0 } });
    const { nodeId } = await cluster.leader();
    for (let row = 1; row <= 20; row += 1) {
      await cluster.run(cluster.node(nodeId).propose({ seat: `A${row}`, buyer: 'Ada' }));
    }
    cluster.crash(nodeId, { losesData: true });
    const node = await cluster.restart(nodeId);
    assert.equal((await cluster.agreedState()).size, 20);
    assert.equal(cluster.state(nodeId).size, 20);
    // The entries that were purged from the log arrived in a snapshot.
    assert.ok(node.metrics().snapshot.index > 0);
    assert.equal(node.voterCount(), 3);
  });

  test('advances the time that apply sees by minutes and by months, even for crashed nodes', async () => {
    const cluster = await startTestCluster({
      initialState: () => [] as number[],
      apply: (times, _request: null, { timeMs }: ApplyContext) => times.push(timeMs),
    });
    const monthMs = 30 * 24 * 60 * 60 * 1000;
    const propose = async () => cluster.run((await cluster.leader()).propose(null));
    await propose();
    await cluster.advance(20_000);
    await propose();
    const { nodeId } = await cluster.leader();
    cluster.crash(nodeId);
    await cluster.advance(monthMs);
    await cluster.restart(nodeId);
    await cluster.run((await cluster.leader()).transferLeadership(nodeId));
    await propose();
    const [first = 0, second = 0, third = 0] = await cluster.agreedState();
    assert.ok(Math.abs(second - first - 20_000) < 1000, `${second - first} ms`);
    assert.ok(Math.abs(third - second - monthMs) < 10_000, `${third - second} ms`);
    await assert.rejects(cluster.advance(Number.NaN), RangeError);
  });

  test('reports a nondeterministic apply', async () => {
    let calls = 0;
    const cluster = await startTestCluster({
      initialState: () => ({ drawn: 0 }),
      apply(state, _request: null) {
        calls += 1;
        state.drawn = calls;
      },
    });
    await cluster.run(cluster.node(1).propose(null));
    await assert.rejects(
      cluster.agreedState(),
      /have different states after applying the same requests: [\s\S]*drawn: \d/,
    );
  });

  test('describes every node when a wait times out', async () => {
    const cluster = await start();
    const { nodeId } = await cluster.leader();
    const [other = 0, another = 0] = cluster.ids.filter((id) => id !== nodeId);
    cluster.crash(other);
    cluster.crash(another);
    await assert.rejects(cluster.leader(), (error: Error) => {
      assert.match(error.message, /^the condition was not met within 60 s of virtual time; /);
      assert.ok(error.message.includes(`${other} is not running`));
      assert.match(error.message, new RegExp(`${nodeId} is (follower|pre-candidate) and has no leader`));
      return true;
    });
    await assert.rejects(cluster.run(new Promise(() => undefined)), /the promise did not settle/);
  });

  test('propagates errors and rejects invalid arguments', async () => {
    const cluster = await start({
      validate({ buyer }) {
        if (buyer === '') {
          throw new Error('buyer is required');
        }
      },
    });
    await assert.rejects(cluster.run(cluster.node(2).propose({ seat: 'A1', buyer: '' })), /buyer is required/);
    await assert.rejects(
      cluster.until(() => assert.fail('no such thing')),
      /no such thing/,
    );
    await assert.rejects(cluster.restart(1), /node 1 is already running/);
    assert.throws(() => cluster.crash(4), /unknown node 4; the node IDs are 1, 2, 3/);
    await assert.rejects(start({ nodes: 0 }), /nodes must be a positive integer/);
    await assert.rejects(start({ config: { heartbeatIntervalMs: -1 } }), ConfigError);
  });
});

test('a test cluster starts from a callback of the event loop', async () => {
  const cluster = await new Promise<{ readonly ids: readonly number[] }>((resolve) =>
    setImmediate(() => resolve(startTestCluster({ initialState: () => [], apply: () => undefined, nodes: 1 }))),
  );
  assert.deepEqual(cluster.ids, [1]);
});
