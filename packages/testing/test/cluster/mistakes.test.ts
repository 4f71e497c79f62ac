/** Mistakes that the test kit refuses, although a real node must execute them, and similar programs that are correct. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { appBuilder, type BusinessError, reject } from 'zlayer-consensus/app';
import { MemStateMachine } from 'zlayer-consensus/storage/memory';
import { startTestCluster } from '../../src/index.ts';

interface Shop {
  cart?: { items: Set<string> };
  log: string[];
}

const initialState = (): Shop => ({ log: [] });
const { command, define } = appBuilder(initialState);
const CHANGED = { name: 'TypeError', message: /the state changed between two requests/ };
const versions = { min: 1, max: 2 };

/** Returns an `apply` that stores a copy of a constant, and then changes that copy. */
function addToCart(copy: <T extends object>(value: T) => T) {
  const empty = { items: new Set<string>() };
  return (shop: Shop, item: string): undefined => {
    shop.cart ??= copy(empty);
    shop.cart.items.add(item);
  };
}

describe('a state that changes between two requests', () => {
  test('fails a test without agreedState, and the error shows the change', async () => {
    const add = command({ run: addToCart((value) => ({ ...value })), rollsBack: false });
    const cluster = await startTestCluster({ app: define({ commands: { add } }) });
    await assert.rejects(async () => {
      for (const item of ['ring', 'pen', 'ink']) {
        await cluster.run(cluster.node(1).commands.add(item));
      }
    }, /changed between two requests.*'pen'/s);
    await assert.rejects(cluster.agreedState(), CHANGED);
  });

  test('is prevented for a command that is rolled back, whose late write fails the test', async () => {
    const late = command({ run: ({ log }) => void Promise.resolve().then(() => log.push('late')) });
    const cluster = await startTestCluster({ app: define({ commands: { late } }), nodes: 1 });
    await assert.rejects(async () => {
      await cluster.run(cluster.node(1).commands.late());
      await cluster.agreedState();
    }, /came after its command or query, and was dropped/);
  });

  test('is found after the last request, in a large state, and in a MemStateMachine', async () => {
    const apply = (shop: Shop): undefined => void Promise.resolve().then(() => shop.log.push('late'));
    const large = (): Shop => ({ log: Array.from({ length: 30_000 }, String) });
    const stateMachine = () => new MemStateMachine({ initialState, apply });
    for (const release of [{ initialState, apply }, { initialState: large, apply }, { stateMachine }]) {
      const cluster = await startTestCluster<Shop, unknown, undefined>({ ...release, nodes: 1 });
      await cluster.run(cluster.node(1).propose(null));
      await assert.rejects(cluster.agreedState(), CHANGED);
    }
  });

  test('is found if a migration fills a constant', async () => {
    const defaults = initialState();
    const migrations = { 2: (shop: Shop) => void Object.assign(shop, defaults).log.push('migrated') };
    const cluster = await startTestCluster({ initialState, apply: () => null });
    await assert.rejects(
      cluster.upgrade({ initialState, apply: () => null, versions, migrations }),
      /has another result on node/,
    );
  });

  test('is not reported for snapshots, restarts, migrations, failed requests or unchanged constants', async () => {
    const constant = ['read only'];
    const add = addToCart(structuredClone);
    function apply(shop: Shop, item: string): undefined {
      shop.log = constant;
      add(shop, item);
      assert.notEqual(item, 'bad');
    }
    const cluster = await startTestCluster({
      initialState,
      apply,
      config: { snapshotLogsSinceLast: 5, maxInSnapshotLogToKeep: 0 },
    });
    const leader = await cluster.leader();
    await assert.rejects(cluster.run(leader.propose('bad')), { code: 'APPLY_FAILED' });
    await cluster.agreedState();
    const follower = cluster.node((leader.nodeId % 3) + 1);
    // The follower restores its own snapshot when it restarts, and then replaces that state with the leader's.
    await cluster.run(follower.shutdown());
    cluster.crash(follower.nodeId);
    for (let count = 0; count < 30; count += 1) {
      await cluster.run(leader.propose('pen'));
      await cluster.advance(1000);
    }
    const restarted = await cluster.restart(follower.nodeId);
    await cluster.agreedState();
    assert.match(JSON.stringify(restarted.raft.runtime.registry.history), /installed/);
    const migrations = { 2: (shop: Shop) => add(shop, 'gift') };
    await cluster.upgrade({ initialState, apply, versions, migrations }, (node) => cluster.run(node.propose('ink')));
    assert.deepEqual((await cluster.agreedState()).cart?.items, new Set(['bad', 'pen', 'ink', 'gift']));
  });
});

test('an Error in a rejection fails the command', async () => {
  const error: BusinessError = Object.assign(new Error('taken'), { code: 'TAKEN' });
  for (const reason of [
    error,
    { code: 'TAKEN', cause: error },
    { code: 'TAKEN', bySeat: new Map([['A1', [error]]]) },
  ]) {
    const app = define({ commands: { book: command({ run: () => reject(reason) }) } });
    const cluster = await startTestCluster({ app, nodes: 1 });
    const message = /passed an Error to reject/;
    await assert.rejects(cluster.run(cluster.node(1).commands.book()), { code: 'APPLY_FAILED', message });
    await assert.rejects(cluster.agreedState(), { message });
  }
});

describe('the result of a migration', () => {
  /** Starts the migration in a plain state machine and in an application. */
  function startsOf<State extends object>(initial: () => State, migrate: (state: State) => unknown) {
    // The cast stands for a program whose types are not checked.
    const options = { versions, migrations: { 2: migrate as (state: State) => undefined } };
    return [
      () => startTestCluster({ initialState: initial, apply: () => null, ...options, nodes: 1 }),
      () => startTestCluster({ app: appBuilder(initial).define({ commands: {}, ...options }), nodes: 1 }),
    ];
  }

  test('fails the trial if it is a new state', async () => {
    for (const start of [
      ...startsOf(initialState, (old) => ({ ...old, cents: 0 })),
      ...startsOf(
        () => new Map(),
        (old) => new Map(old),
      ),
      ...startsOf(
        () => new Set(),
        (old) => new Set(old),
      ),
      ...startsOf(
        () => [{ amount: 5 }],
        (prices) => prices.map(({ amount }) => ({ amount: amount * 100 })),
      ),
      ...startsOf(
        () => ({ euros: 5 }),
        ({ euros }) => ({ cents: euros * 100 }),
      ),
      ...startsOf(
        () => ({ ada: 5 }),
        (old) => new Map(Object.entries(old)),
      ),
    ]) {
      await assert.rejects(start(), /version 2 returned a new state.*stays at request version 1/);
    }
  });

  test('fails the trial if it is new data, although an earlier migration has changed the state', async () => {
    const migrations = { 2: (shop: Shop) => void shop.log.push('a'), 3: ({ log }: Shop) => ({ lines: log }) as never };
    const release = { initialState, apply: () => null, versions: { min: 1, max: 3 }, migrations };
    await assert.rejects(startTestCluster({ ...release, nodes: 1 }), /version 3 returned a new state/);
  });

  test('may be the state, a part of it, no data, or an unrelated value after a change', async () => {
    for (const start of [
      ...startsOf(initialState, (shop) => Object.assign(shop, { cents: 0 })),
      ...startsOf(initialState, (shop) => Object.assign(shop, { archive: [initialState()] }).archive[0]),
      ...startsOf(initialState, (shop) => shop.log.splice(0)),
      ...startsOf(initialState, (shop) => ({ tables: shop.log.push('a'), state: 'done' })),
      ...startsOf(
        () => [{ amount: 5 }],
        (prices) => prices.map((price) => (price.amount *= 100)),
      ),
      ...startsOf(
        () => [{ amount: 5 }],
        (prices) => prices.map(() => undefined),
      ),
      ...startsOf(
        () => ({ key: new Uint8Array(4) }),
        ({ key }) => key,
      ),
    ]) {
      assert.equal((await start()).node(1).requestVersion(), 2);
    }
  });
});
