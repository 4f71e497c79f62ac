import assert from 'node:assert/strict';
import { readFileSync, statSync } from 'node:fs';
import type { DatabaseSync } from 'node:sqlite';
import { describe, type TestContext, test } from 'node:test';
import { type ConsensusConfig, type ConsensusNode, openDurableStorage } from 'zlayer-consensus';
import { NodeCluster, REAL_TIME } from '../../../consensus/test/support/cluster.ts';
import type { ApplyOutcome } from '../../src/replica/replica.ts';
import { SqliteStateMachine } from '../../src/replica/state-machine/sqlite-state-machine.ts';

/** Long enough for a busy machine, where an election would leave the outcome of a membership change unknown. */

interface Member {
  readonly node: ConsensusNode<Uint8Array, ApplyOutcome>;
  readonly state: SqliteStateMachine;
}

/** Starts nodes in a temporary directory. */
class Cluster extends NodeCluster<Member> {
  constructor(test: TestContext, config: Partial<ConsensusConfig> = {}) {
    super({ ports: REAL_TIME, config, test });
  }

  async start(id: number): Promise<Member> {
    const storage = await openDurableStorage({ directory: this.at(`${id}`) });
    const state = new SqliteStateMachine(this.at(`${id}.db`));
    const node = await this.build<Uint8Array, ApplyOutcome, unknown>(id, { storage, stateMachine: state });
    state.connect(node);
    return this.register({ node, state });
  }
}

function deposit(writer: DatabaseSync): number {
  writer.exec('INSERT INTO account VALUES (1, 1) ON CONFLICT DO UPDATE SET balance = balance + 1');
  return Number(writer.prepare('SELECT balance FROM account').get()?.['balance']);
}

const balanceOn = ({ node, state }: Member): Promise<unknown> =>
  node.read(() => state.connection.database.prepare('SELECT balance FROM account').get()?.['balance']);

const CREATE = 'CREATE TABLE account (id INTEGER PRIMARY KEY, balance INTEGER)';

describe('a SQLite database on three nodes', () => {
  test('applies each transaction once on any node, including after a restart', async (t) => {
    const cluster = new Cluster(t);
    const [first, second, third] = await Promise.all([1, 2, 3].map((id) => cluster.start(id)));
    assert.ok(first && second && third);
    await first.node.bootstrap();
    for (const { node } of [second, third]) {
      await first.node.addVoter(node.nodeId, node.address);
    }
    await second.state.transaction((writer) => writer.exec(CREATE));
    const members = [first, second, third];
    const runs = Array.from({ length: 90 }, (_, index) => members[index % 3]?.state.transaction(deposit));
    const balances = await Promise.all(runs);
    assert.deepEqual(
      balances.toSorted((left, right) => Number(left) - Number(right)),
      runs.map((_, index) => index + 1),
    );
    await third.node.shutdown();
    await first.state.transaction(deposit);
    const restarted = await cluster.start(3);
    assert.deepEqual(await Promise.all([first, second, restarted].map(balanceOn)), [91, 91, 91]);
    await Promise.all([first, second, restarted].map(({ node }) => node.shutdown()));
    assert.deepEqual(readFileSync(cluster.at('2.db')), readFileSync(cluster.at('1.db')));
    assert.deepEqual(readFileSync(cluster.at('3.db')), readFileSync(cluster.at('1.db')));
  });

  test('is copied to a node that joins after compaction, and survives a restart', async (t) => {
    const cluster = new Cluster(t, { snapshotLogsSinceLast: 10, maxInSnapshotLogToKeep: 0 });
    const first = await cluster.start(1);
    await first.node.bootstrap();
    await first.state.transaction((writer) => writer.exec(CREATE));
    for (let count = 1; count <= 30; count += 1) {
      assert.equal(await first.state.transaction(deposit), count);
    }
    await first.node.wait().metrics(({ purged }) => purged.index > 10, 'a compacted log');
    const second = await cluster.start(2);
    await first.node.addVoter(2, second.node.address);
    assert.equal(await second.state.transaction(deposit), 31);
    assert.deepEqual(await Promise.all([first, second].map(balanceOn)), [31, 31]);
    await Promise.all([first, second].map(({ node }) => node.shutdown()));
    const restarted = await Promise.all([1, 2].map((id) => cluster.start(id)));
    const balances = await Promise.all(restarted.map(({ state }) => state.transaction(deposit)));
    assert.deepEqual(balances.toSorted(), [32, 33]);
    // Read first, because acknowledged writes may not be applied on every node yet.
    assert.deepEqual(await Promise.all(restarted.map(balanceOn)), [33, 33]);
    await Promise.all(restarted.map(({ node }) => node.shutdown()));
    assert.deepEqual(readFileSync(cluster.at('2.db')), readFileSync(cluster.at('1.db')));
  });

  test('takes snapshots while batches conflict', async (t) => {
    const cluster = new Cluster(t, { snapshotLogsSinceLast: 3 });
    const members = await Promise.all([1, 2, 3].map((id) => cluster.start(id)));
    const [first, ...others] = members;
    assert.ok(first);
    await first.node.bootstrap();
    for (const { node } of others) {
      await first.node.addVoter(node.nodeId, node.address);
    }
    await first.state.transaction((writer) => writer.exec(CREATE));
    const write = async ({ state }: Member): Promise<void> => {
      for (let count = 0; count < 20; count += 1) {
        await state.transaction(deposit);
      }
    };
    await Promise.all(members.map(write));
    assert.deepEqual(await Promise.all(members.map(balanceOn)), [60, 60, 60]);
  });

  test('rejects a proposal that is not a valid batch', async (t) => {
    const { node, state } = await new Cluster(t).start(1);
    await node.bootstrap();
    // The casts simulate a JavaScript caller.
    for (const request of [null, 'INSERT', { sql: 'INSERT' }] as unknown as Uint8Array[]) {
      await assert.rejects(node.propose(request), { code: 'INVALID_REQUEST' });
    }
    assert.equal(await node.propose(new Uint8Array(100).fill(1)), 'rejected');
    await state.transaction((writer) => writer.exec(CREATE));
  });

  test('keeps the WAL short', async (t) => {
    const cluster = new Cluster(t);
    const { node, state } = await cluster.start(1);
    await node.bootstrap();
    await state.transaction((writer) => writer.exec('CREATE TABLE text (text)'));
    const insert = "INSERT INTO text VALUES (printf('%400000c', 'x'))";
    for (let count = 0; count < 24; count += 1) {
      await state.transaction((writer) => writer.exec(insert));
    }
    assert.ok(statSync(`${cluster.at('1.db')}-wal`).size < 450 * 4120);
  });

  test('splits a batch that exceeds maxRequestBytes, and rejects a single transaction that does', async (t) => {
    const cluster = new Cluster(t, { maxRequestBytes: 20_000 });
    const { node, state } = await cluster.start(1);
    await node.bootstrap();
    await state.transaction((writer) => writer.exec('CREATE TABLE text (text)'));
    const write = (byteCount: number): Promise<unknown> =>
      state.transaction((writer) => writer.prepare('INSERT INTO text VALUES (?)').run('x'.repeat(byteCount)));
    const results = await Promise.allSettled([9000, 9000, 30_000, 9000].map(write));
    assert.deepEqual(
      results.map(({ status }) => status),
      ['fulfilled', 'fulfilled', 'rejected', 'fulfilled'],
    );
    assert.equal(state.connection.database.prepare('SELECT count(*) AS count FROM text').get()?.['count'], 3);
    await node.shutdown();
    await assert.rejects(write(1), { code: 'STOPPED' });
  });
});
