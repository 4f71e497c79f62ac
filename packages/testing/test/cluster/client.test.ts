/** Tests of `TestCluster.client`. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { appBuilder, httpStatus, reject } from 'zlayer-consensus/app';
import { startTestCluster } from '../../src/index.ts';

const { command, query, define } = appBuilder(() => ({ sold: 0 }));
const REASON = { code: 'SOLD_OUT', status: 410 };
const app = define({
  commands: { sell: command({ run: (shop) => ++shop.sold }) },
  queries: { left: query({ run: ({ sold }) => (sold < 2 ? 2 - sold : reject(REASON)) }) },
});

test("a client's command is applied once across a crash, a partition, skipped time and an upgrade", async () => {
  const cluster = await startTestCluster({ app, config: { clusterName: 'shop' } });
  const { sell } = cluster.client().app<typeof app>().commands;
  const values = [(await cluster.run(sell())).value];
  const { nodeId } = await cluster.leader();
  const selling = sell();
  await cluster.until(() => cluster.state(nodeId).sold === 2);
  cluster.crash(nodeId);
  values.push((await cluster.run(selling)).value);
  await cluster.restart(nodeId);
  const leader = await cluster.leader();
  cluster.partition(cluster.ids.filter((id) => id !== leader.nodeId));
  values.push((await cluster.run(sell(undefined, { timeoutMs: 30_000 }))).value);
  cluster.heal();
  await cluster.advance(86_400_000);
  await cluster.upgrade({ app }, async () => values.push((await cluster.run(sell())).value));
  assert.deepEqual([values, await cluster.agreedState()], [[1, 2, 3, 4, 5, 6, 7], { sold: 7 }]);
});

test("a client watches another client's commands, until the query rejects", async () => {
  const cluster = await startTestCluster({ app });
  const { left } = cluster.client().app<typeof app>().queries;
  const { sell } = cluster.client().app<typeof app>().commands;
  const results = left.watch()[Symbol.asyncIterator]();
  for (const expected of [2, 1]) {
    assert.equal((await cluster.run(results.next())).value, expected);
    await cluster.run(sell());
  }
  await assert.rejects(cluster.run(results.next()), { code: 'INVALID_REQUEST', rejection: REASON });
  await assert.rejects(cluster.run(left()), (error) => httpStatus(error) === 410);
});

test('a client of a plain apply function proposes, and gives up after its timeoutMs', async () => {
  const cluster = await startTestCluster({ initialState: () => ({}), apply: (_state, n: number) => 2 * n, nodes: 1 });
  const client = cluster.client({ timeoutMs: 500 });
  assert.equal(await cluster.run(client.propose(2)), 4);
  cluster.crash(1);
  const startMs = cluster.wallMs;
  await assert.rejects(cluster.run(client.propose(2)));
  assert.ok(cluster.wallMs - startMs < 1000);
  assert.throws(() => cluster.client(Object({ timeout: 5 })), /timeout/);
});
