/** Idempotency keys while releases change `keyRetentionMs` and `maxKeys`. */
import assert from 'node:assert/strict';
import { mock, test } from 'node:test';
import { type AppLimits, appBuilder } from 'zlayer-consensus/app';
import { startTestCluster } from 'zlayer-consensus-testing';
import { fingerprintOf } from '../../src/app/fingerprint.ts';
import { startReleases, untyped } from './support.ts';

const HOUR_MS = 3_600_000;
const MAX_KEYS = 20;

function release(limits: AppLimits) {
  const { command, define } = appBuilder(() => new Map<string, number>());
  const count = command({ run: (counts, key: string) => counts.set(key, (counts.get(key) ?? 0) + 1).get(key) });
  return define({ commands: { count }, maxKeys: MAX_KEYS, ...limits });
}

/** Starts a cluster whose table `KEYS` is full of keys that last for a day. */
async function startFull() {
  const { cluster, deploy } = await startReleases(release({ keyRetentionMs: 24 * HOUR_MS }));
  /** Resolves with the number of times that a call with this key has been applied. */
  const call = async (key: string, nodeId = 1): Promise<number | undefined> => {
    await cluster.advance(2);
    return (await cluster.run(cluster.node(nodeId).commands.count(key, { idempotencyKey: key }))).value;
  };
  /** Checks that a key lasts until exactly `maxKeys` newer ones exist. The nodes propose in turn. */
  const checkEviction = async (name: string, nodeIds: readonly number[], maxKeys = MAX_KEYS): Promise<void> => {
    await call(name, nodeIds[0]);
    for (let newer = 1; newer <= maxKeys; newer += 1) {
      assert.equal(await call(name, nodeIds[0]), 1, `'${name}' was evicted by ${newer - 1} newer keys`);
      await call(`${name}-${newer}`, nodeIds[newer % nodeIds.length]);
    }
    assert.equal(await call(name, nodeIds[0]), 2, `the table has more than ${maxKeys} keys`);
  };
  const deployAll = async (limits: AppLimits): Promise<void> => {
    for (const nodeId of [1, 2, 3]) {
      await deploy(nodeId, release(limits));
    }
  };
  /** Proposes a call as release 0.9.0 does before cluster version 6. */
  const proposeByExpiry = (key: string) => {
    const limits = { retentionMs: 24 * HOUR_MS, maxKeys: MAX_KEYS };
    const idempotency = { key: `count/${key}`, fingerprint: fingerprintOf(key), ...limits };
    return cluster.run(untyped(cluster.node(1)).propose({ command: 'count', input: key, idempotency }));
  };
  for (let count = 0; count < MAX_KEYS; count += 1) {
    await proposeByExpiry(`earlier-${count}`);
  }
  return { cluster, deploy, deployAll, call, checkEviction, proposeByExpiry };
}

test('expired keys are removed from the state although the table is not full', async () => {
  const app = release({ keyRetentionMs: 1000 });
  const instantiate = mock.fn(app.instantiate);
  const cluster = await startTestCluster({ app: { instantiate }, nodes: 1 });
  const { stateMachine } = instantiate.mock.calls.at(-1)?.result ?? assert.fail();
  const sizes = new Set<number>();
  for (const idempotencyKey of ['a', 'b', 'c']) {
    await cluster.run(cluster.node(1).commands.count('same', { idempotencyKey }));
    sizes.add(await cluster.run(stateMachine.estimateBytes?.(Number.POSITIVE_INFINITY) ?? assert.fail()));
    await cluster.advance(2000);
  }
  assert.equal(sizes.size, 1, `the state has grown: ${[...sizes]}`);
});

test('keys are evicted by age after each change of the limits, and expire after their own retention', async () => {
  const { cluster, deployAll, call, checkEviction } = await startFull();
  await deployAll({ keyRetentionMs: HOUR_MS });
  await checkEviction('hour', [1, 2, 3]);
  await deployAll({ keyRetentionMs: 60_000, maxKeys: 8 });
  await checkEviction('minute', [1, 2, 3], 8);
  await call('expires');
  await cluster.advance(59_000);
  assert.equal(await call('expires'), 1);
  await cluster.advance(1000);
  assert.deepEqual([await call('expires'), await call('expires')], [2, 2]);
  await cluster.agreedState();
});

test('keys are evicted by age while the nodes have different retentions', async () => {
  const { deploy, checkEviction } = await startFull();
  await deploy(1, release({ keyRetentionMs: HOUR_MS }));
  await checkEviction('mixed', [1, 2, 3]);
});

test('a keyed call on a node that has never found a leader is rejected, and does not hold up later calls', async () => {
  const { cluster, call } = await startFull();
  for (const nodeId of [1, 2, 3]) {
    cluster.crash(nodeId);
  }
  await cluster.restart(1);
  await assert.rejects(call('alone'), { code: 'NOT_LEADER' });
  await cluster.restart(2);
  assert.equal(await call('alone'), 1);
});

test('keys that are stored by expiry are retained, also by a node that gets a snapshot', async () => {
  const { cluster, call } = await startFull();
  await call('later');
  await cluster.run((await cluster.leader()).raft.trigger().snapshot());
  cluster.crash(3, { losesData: true });
  await cluster.restart(3);
  assert.deepEqual([await call('earlier-19', 3), await call('later', 3)], [1, 1]);
  await cluster.agreedState();
});

test('a key that was stored by expiry can be reused once it has expired, and is then deduplicated again', async () => {
  const { cluster, call } = await startFull();
  await cluster.advance(25 * HOUR_MS);
  assert.deepEqual([await call('earlier-19'), await call('earlier-19')], [2, 2]);
});

test('a request without evictsByAge finds and keeps the order of keys that are stored by age', async () => {
  const { cluster, call, proposeByExpiry } = await startFull();
  await call('later');
  await proposeByExpiry('later');
  await proposeByExpiry('outdated');
  for (let newer = 1; newer < MAX_KEYS; newer += 1) {
    await call(`newer-${newer}`);
  }
  await proposeByExpiry('outdated');
  const counts = await cluster.agreedState();
  assert.deepEqual([counts.get('later'), counts.get('outdated')], [1, 1]);
});

test('calls keep their own limits behind a keyed call that waits for a leader, and are not applied later', async () => {
  const { cluster, deploy } = await startReleases(release({}));
  cluster.partition([3]);
  const { commands } = await deploy(3, release({}));
  const keyed = commands.count('keyed', { idempotencyKey: 'a', timeoutMs: 60_000 });
  const controller = new AbortController();
  const codes: string[] = [];
  for (const options of [{ timeoutMs: 300 }, { timeoutMs: 300, idempotencyKey: 'b' }, { signal: controller.signal }]) {
    commands.count('late', options).catch(({ code }) => codes.push(code));
  }
  await cluster.advance(310);
  controller.abort(Object.assign(new Error('aborted'), { code: 'ABORTED' }));
  await cluster.advance(1);
  assert.deepEqual(codes, ['NOT_LEADER', 'NOT_LEADER', 'ABORTED']);
  cluster.heal();
  await cluster.run(keyed);
  assert.deepEqual([...(await cluster.agreedState())], [['keyed', 1]]);
});
