/** Idempotency keys while releases change `keyRetentionMs` and `maxKeys`. */
import assert from 'node:assert/strict';
import { mock, test } from 'node:test';
import { type AppLimits, appBuilder } from 'zlayer-consensus/app';
import { handleOf } from 'zlayer-consensus/extension';
import { startTestCluster } from 'zlayer-consensus-testing';
import { KeyedCall } from '../../../src/features/app/idempotency.ts';
import { failureOf, startReleases, untyped } from './support.ts';

const HOUR_MS = 3_600_000;
const MAX_KEYS = 20;

function release(limits: AppLimits) {
  const { command, define } = appBuilder(() => new Map<string, number>());
  const count = command({ run: (counts, key: string) => counts.set(key, (counts.get(key) ?? 0) + 1).get(key) });
  return define({ commands: { count }, maxKeys: MAX_KEYS, ...limits });
}

/** Starts a cluster whose table is full of keys that last for a day. The node `without` is down meanwhile. */
async function startFull({ without }: { readonly without?: number } = {}) {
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
  const versionOf = (nodeId: number): number => handleOf(untyped(cluster.node(nodeId))).clusterVersion.active;
  const raised = () => cluster.until(() => [1, 2, 3].every((nodeId) => versionOf(nodeId) === 6));
  if (without !== undefined) {
    cluster.crash(without);
    await cluster.leader();
  }
  await checkEviction(
    'first',
    [1, 2, 3].filter((nodeId) => nodeId !== without),
  );
  return { cluster, deploy, deployAll, call, checkEviction, versionOf, raised };
}

test('a cluster whose retention stays the same keeps its cluster version', async () => {
  const { cluster, deployAll, checkEviction, versionOf } = await startFull();
  await deployAll({ keyRetentionMs: 24 * HOUR_MS });
  await checkEviction('restarted', [1, 2, 3]);
  await cluster.advance(10_000);
  assert.equal(versionOf(1), 1);
});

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
  const { cluster, deployAll, call, checkEviction, raised } = await startFull();
  await deployAll({ keyRetentionMs: HOUR_MS });
  await checkEviction('hour', [1, 2, 3]);
  await raised();
  await checkEviction('raised', [1, 2, 3]);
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
  const { deploy, checkEviction, raised } = await startFull();
  await deploy(1, release({ keyRetentionMs: HOUR_MS }));
  await checkEviction('mixed', [1, 2, 3]);
  await raised();
  await checkEviction('raised', [1, 2, 3]);
});

test('new keys get the former retention while the cluster version cannot rise', async () => {
  const { cluster, deployAll, checkEviction, versionOf } = await startFull();
  await deployAll({ keyRetentionMs: HOUR_MS });
  cluster.crash(3);
  await cluster.advance(10_000);
  await checkEviction('waiting', [1, 2]);
  await cluster.advance(10_000);
  await checkEviction('still-waiting', [2, 1]);
  assert.equal(versionOf(1), 1);
});

test('the keys from before the new cluster version are retained, also by a node that gets a snapshot', async () => {
  const { cluster, deployAll, call, raised } = await startFull();
  await call('earlier');
  await deployAll({ keyRetentionMs: HOUR_MS });
  await call('during');
  await raised();
  await call('later');
  await cluster.run((await cluster.leader()).raft.trigger().snapshot());
  cluster.crash(3, { losesData: true });
  await cluster.restart(3);
  assert.deepEqual([await call('earlier', 3), await call('during', 3), await call('later', 3)], [1, 1, 1]);
  await cluster.agreedState();
});

test('an expired key from before the new cluster version can be reused, and is then deduplicated again', async () => {
  const { cluster, deployAll, call, raised } = await startFull();
  await call('earlier');
  await deployAll({ keyRetentionMs: HOUR_MS });
  await call('during');
  await raised();
  await cluster.advance(25 * HOUR_MS);
  assert.deepEqual([await call('earlier'), await call('earlier')], [2, 2]);
});

test('a request in the format of 0.8.0 finds and keeps the order of keys that are stored by age', async () => {
  const { cluster, deployAll, call, raised } = await startFull();
  await deployAll({ keyRetentionMs: HOUR_MS });
  await call('during');
  await raised();
  await call('later');
  const propose = (key: string) => {
    const idempotency = { key: `count/${key}`, fingerprint: 'other', retentionMs: HOUR_MS, maxKeys: MAX_KEYS };
    return cluster.run(untyped(cluster.node(1)).propose({ command: 'count', input: key, idempotency }));
  };
  await propose('later');
  await propose('outdated');
  for (let newer = 1; newer < MAX_KEYS; newer += 1) {
    await call(`newer-${newer}`);
  }
  await propose('outdated');
  const counts = await cluster.agreedState();
  assert.deepEqual([counts.get('later'), counts.get('outdated')], [1, 1]);
});

test('a node that has none of the keys chooses the retention only once it has caught up, and keeps its calls in order', async () => {
  const { cluster, deploy, call } = await startFull({ without: 3 });
  cluster.partition([3]);
  const { commands } = await deploy(3, release({ keyRetentionMs: HOUR_MS }));
  const calls = [commands.count('early', { idempotencyKey: 'early' }), commands.count('early')];
  cluster.heal();
  assert.deepEqual(
    (await cluster.run(Promise.all(calls))).map(({ value }) => value),
    [1, 2],
  );
  await call('newer');
  assert.equal(await call('early'), 1);
});

test("a node that has applied an entry of the leader's term, but no keys yet, still waits to choose the retention", async () => {
  let current = release({ keyRetentionMs: 24 * HOUR_MS });
  const app: typeof current = { ...current, instantiate: (host) => current.instantiate(host) };
  const cluster = await startTestCluster({ app, config: { maxPayloadEntries: 1 } });
  const leader = await cluster.leader();
  const id = (leader.nodeId % 3) + 1;
  const call = async (key: string, { commands } = leader) =>
    (await cluster.run(commands.count(key, { idempotencyKey: key }))).value;
  cluster.crash(id);
  for (let count = 0; count < MAX_KEYS; count += 1) {
    await cluster.run(leader.commands.count('unkeyed'));
  }
  for (let count = 0; count < MAX_KEYS; count += 1) {
    await call(`old-${count}`);
  }
  current = release({ keyRetentionMs: HOUR_MS });
  cluster.partition([id]);
  const restarted = await cluster.restart(id);
  cluster.heal();
  await call('early', restarted);
  await call('newer');
  assert.equal(await call('early'), 1);
});

test('a call without a key keeps its time limit on a node that has not caught up', async () => {
  const { cluster, deploy } = await startReleases(release({}));
  cluster.partition([3]);
  const { commands } = await deploy(3, release({}));
  const codes: string[] = [];
  void failureOf(commands.count('a', { timeoutMs: 1000 })).then(({ code }) => codes.push(code));
  await cluster.advance(1100);
  assert.deepEqual(codes, ['NOT_LEADER']);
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

for (const [title, { byAgeCount, requests }] of Object.entries({
  'a key that is newer than the applied time does not raise the cluster version': { byAgeCount: 0, requests: [] },
  'restored keys that are stored by age raise the cluster version': { byAgeCount: 1, requests: [6] },
})) {
  test(title, () => {
    const requested: number[] = [];
    const tables = { latestDueMs: () => 5000 + HOUR_MS, size: () => byAgeCount };
    const proposer = {
      registry: { limits: { keyRetentionMs: HOUR_MS, maxKeys: MAX_KEYS } },
      handle: {
        clusterVersion: { active: 1, request: (version: number) => requested.push(version) },
        appliedTimeMs: 4000,
        logTimeMs: () => 4998,
      },
      store: { readTables: (read: (given: object) => unknown) => read(tables) },
    };
    // Safe: the object has all members that the method reads.
    const { retentionMs } = new KeyedCall('count', 'key', null).idempotency(proposer as never, null);
    assert.deepEqual([retentionMs, requested], [HOUR_MS, requests]);
  });
}
