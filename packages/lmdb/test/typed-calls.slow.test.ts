/** Idempotency keys and the rejections of queries, for an application in LMDB. */
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { appBuilder, httpStatus, reject } from 'zlayer-consensus/app';
import { lmdbApp, type StateReadTransaction, type StateTransaction } from 'zlayer-consensus-lmdb';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { startTestCluster } from '../../testing/src/index.ts';

const { command, query, define } = appBuilder<StateTransaction, StateReadTransaction>();
const app = define({
  commands: { at: command({ run: (_rows, _input, { logId }) => logId.index }) },
  queries: { find: query({ run: () => reject({ code: 'NOT_FOUND', status: 404 }) }) },
});

async function start(t: TestContext) {
  const folder = temporaryDirectory();
  const cluster = await startTestCluster({ app: (name) => lmdbApp(app, { directory: join(folder, name) }), nodes: 1 });
  t.after(() => cluster.close());
  const call = async (idempotencyKey: string) =>
    (await cluster.node(1).commands.at(undefined, { idempotencyKey })).value;
  return { cluster, call };
}

test('a key outlives 100,000 newer ones', async (t) => {
  const { cluster, call } = await start(t);
  const first = await cluster.run(call('first'));
  await cluster.advance(2 * 3_600_000);
  for (let batch = 0; batch <= 100; batch += 1) {
    await cluster.run(Promise.all(Array.from({ length: 1000 }, (_, at) => call(`${batch}-${at}`))));
  }
  assert.equal(await cluster.run(call('first')), first);
});

test('a leap of the clock at a start expires no young key', async (t) => {
  const { cluster, call } = await start(t);
  const first = await cluster.run(call('first'));
  cluster.crash(1);
  cluster.setClockOffset(1, 2 * 86_400_000);
  await cluster.restart(1);
  await cluster.run(call('second'));
  assert.equal(await cluster.run(call('first')), first);
  await cluster.advance(86_400_000);
  assert.notEqual(await cluster.run(call('first')), first);
});

test('the rejection of a query fails calls and watches, on a node and on a client', async (t) => {
  const { cluster } = await start(t);
  for (const { find } of [cluster.node(1).queries, cluster.client().app<typeof app>().queries]) {
    for (const call of [() => find(), () => find.watch()[Symbol.asyncIterator]().next()]) {
      await assert.rejects(cluster.run<unknown>(call()), (error) => httpStatus(error) === 404);
    }
  }
});
