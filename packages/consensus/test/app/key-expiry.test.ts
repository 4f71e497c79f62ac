/** Expired idempotency keys leave without further calls. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type AppLimits, appBuilder } from 'zlayer-consensus/app';
import { startTestCluster } from 'zlayer-consensus-testing';

const HOUR_MS = 3_600_000;

async function start(limits: AppLimits) {
  const checks = { isValid: true };
  const { command, define } = appBuilder(() => ({ count: 0 }));
  const validate = (value: unknown) => (checks.isValid ? { value } : { issues: [{ message: 'no longer valid' }] });
  const input = { '~standard': { version: 1, vendor: 'test', validate } } as const;
  const app = define({ commands: { add: command({ input, run: (state) => ++state.count }) }, ...limits });
  const cluster = await startTestCluster({ app, nodes: 1 });
  const add = (key: unknown) => cluster.node(1).commands.add(1, { idempotencyKey: `${key}` });
  const keyCount = () => cluster.node(1).raft.runtime.extensions.current.keyCount?.();
  let offsetMs = 0;
  const restartAfter = async (ms: number) => {
    cluster.crash(1);
    offsetMs += ms;
    cluster.setClockOffset(1, offsetMs);
    await cluster.restart(1);
    await cluster.advance(5000);
  };
  return { cluster, checks, add, keyCount, restartAfter };
}

test('an idle cluster removes its keys in a few entries, and then writes nothing', async () => {
  const { cluster, add, keyCount } = await start({ keyRetentionMs: 60_000 });
  await cluster.run(Promise.all(Array.from({ length: 600 }, (_, key) => add(key))));
  const lastIndex = () => cluster.node(1).metrics().lastLogIndex;
  const before = lastIndex();
  await cluster.advance(59_000);
  assert.equal(keyCount(), 600);
  await cluster.advance(4000);
  const after = lastIndex();
  assert.equal(keyCount(), 0);
  assert.ok(after - before >= 3 && after - before <= 5, `${after - before} entries`);
  await cluster.advance(300_000);
  assert.deepEqual([lastIndex(), cluster.node(1).metrics().app?.nextKeyExpiryMs], [after, null]);
});

test('a key outlasts a leap of the clock, but not the downtime after its guaranteed hour', async () => {
  const { cluster, add, keyCount, restartAfter } = await start({});
  await cluster.run(add('a'));
  await restartAfter(100 * HOUR_MS);
  assert.equal(keyCount(), 1);
  await restartAfter(HOUR_MS / 2);
  await restartAfter(22 * HOUR_MS);
  assert.equal(keyCount(), 1);
  await restartAfter(2 * HOUR_MS);
  assert.equal(keyCount(), 0);
});

test('a new key is guarded against a leap again', async () => {
  const { cluster, add, restartAfter } = await start({});
  await cluster.run(add('a'));
  await restartAfter(HOUR_MS);
  await restartAfter(HOUR_MS);
  await cluster.run(add('b'));
  await restartAfter(100 * HOUR_MS);
  assert.equal((await cluster.run(add('b'))).value, 2);
});

test('a call that fails its check does not get the outcome of an expired key that is still stored', async () => {
  const { cluster, checks, add, keyCount } = await start({ keyRetentionMs: 200_000 });
  await cluster.run(add('a'));
  checks.isValid = false;
  await cluster.advance(199_000);
  assert.equal((await cluster.run(add('a'))).value, 1);
  await cluster.advance(1500);
  assert.equal(keyCount(), 1);
  await assert.rejects(cluster.run(add('a')), /no longer valid/);
});
