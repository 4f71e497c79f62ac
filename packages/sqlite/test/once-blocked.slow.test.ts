/** A call of `once` that sends no heartbeats, as when its function blocks the thread, and one whose node has stopped. */
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { until } from '../../../test/support/until.ts';
import type { BaseDatabase } from '../src/database/database.ts';
import { newCluster } from './support/databases.ts';
import { Shops } from './tenant/support.ts';

interface Pair {
  readonly owner: BaseDatabase;
  readonly waiter: BaseDatabase;
  readonly stopOwner: () => Promise<void>;
}

async function startNodes(t: TestContext): Promise<Pair> {
  const open = await newCluster(t, 3);
  const [owner, waiter] = await Promise.all([open(1), open(2), open(3)]);
  return { owner, waiter, stopOwner: () => owner.close() };
}

async function startTenants(t: TestContext): Promise<Pair> {
  const shops = await Shops.start(3);
  t.after(() => shops.close());
  const owner = await shops.open(1, 'acme');
  return { owner, waiter: await shops.open(2, 'acme'), stopOwner: () => shops.host(1).shutdown() };
}

for (const [name, start] of Object.entries({ node: startNodes, tenant: startTenants })) {
  test(`once takes over from a silent ${name} only when it has stopped`, async (t) => {
    const { owner, waiter, stopOwner } = await start(t);
    const started = Promise.withResolvers<void>();
    void owner.once('credit', () => {
      t.mock.method(owner, 'repeatableTransaction', () => new Promise(() => undefined));
      started.resolve();
      return new Promise(() => undefined);
    });
    await started.promise;
    const checks = t.mock.method(waiter, 'repeatableTransaction');
    const run = t.mock.fn();
    const waiting = waiter.once('credit', run, { takeoverMs: 1 });
    await until(() => checks.mock.callCount() > 6 || run.mock.callCount() > 0, 'several checks');
    assert.equal(run.mock.callCount(), 0);
    await stopOwner();
    assert.equal(await waiting, true);
  });
}
