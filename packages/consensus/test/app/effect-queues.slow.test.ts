import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type AppLimits, appBuilder, type EffectOptions, seededRandom } from 'zlayer-consensus/app';
import { startTestCluster } from 'zlayer-consensus-testing';
import { clusterStatus } from '../../src/node/service/cluster-status.ts';
import { eventsOf, failureOf } from './support.ts';

const { command, effect, define } = appBuilder(() => ({}));

interface Delivery {
  readonly tenant: string;
}

const hang = (): Promise<never> => new Promise(() => undefined);

function webhooks(options: EffectOptions<object, Delivery, unknown>, limits: AppLimits = {}) {
  const webhook = effect({ queueOf: ({ tenant }) => tenant, ...options });
  const post = command({
    run: (_state, [tenant, count]: [string, number], { emit }) =>
      Array.from({ length: count }, () => emit(webhook, { tenant })).at(-1),
  });
  return define({ commands: { post }, effects: { webhook }, ...limits });
}

test('receivers that hang delay no other queue, and their backlog is read once by each leader', async () => {
  const attempts: string[] = [];
  let readCount = 0;
  const app = webhooks({
    run: ({ tenant }) => (attempts.push(tenant) > 0 && tenant === 'healthy' ? null : hang()),
    queueOf({ tenant }) {
      readCount += 1;
      return tenant;
    },
  });
  const cluster = await startTestCluster({ app });
  let leader = await cluster.leader();
  const sendHealthy = async (): Promise<void> => {
    attempts.length = 0;
    await cluster.run(leader.commands.post(['healthy', 1]));
    await cluster.advance(100);
    assert.ok(attempts.includes('healthy'));
  };
  for (let tenant = 0; tenant < 10; tenant += 1) {
    await cluster.run(leader.commands.post([`hanging-${tenant}`, 200]));
  }
  await cluster.advance(1000);
  assert.equal(attempts.length, 10 * 4);
  for (let count = 0; count < 20; count += 1) {
    await sendHealthy();
  }
  assert.equal(readCount, 2000 + 20);
  cluster.crash(leader.nodeId);
  leader = await cluster.leader();
  await sendHealthy();
  assert.equal(readCount, 2 * 2000 + 21);
});

for (const [name, queueOf] of Object.entries({ throws: () => assert.fail(), 'returns an object': () => Object() })) {
  test(`effects run although queueOf ${name}, and the leader warns once`, async () => {
    let count = 0;
    const cluster = await startTestCluster({ app: webhooks({ run: () => (count += 1), queueOf }), nodes: 1 });
    const events = eventsOf(cluster.node(1), 'effect-queue-invalid');
    await cluster.run(cluster.node(1).commands.post(['a', 9]));
    await cluster.until(() => count === 9);
    assert.equal(events.length, 1);
  });
}

test('a leader whose state an operator replaces reads the backlog of the new state', async () => {
  let readCount = 0;
  const app = webhooks({ run: hang, timeoutMs: 600_000, queueOf: () => Math.sign(++readCount) });
  const cluster = await startTestCluster({ app, nodes: 2 });
  const leader = await cluster.leader();
  await cluster.run(leader.changeMembership([leader.nodeId], { retain: true }));
  await cluster.run(leader.commands.post(['a', 10]));
  await cluster.advance(100);
  await cluster.run(leader.replaceState({ from: 3 - leader.nodeId, to: [leader.nodeId] }));
  await cluster.advance(1000);
  assert.equal(readCount, 20);
});

test('concurrencyPerQueue needs queueOf', () => {
  assert.throws(() => webhooks({ run: hang, queueOf: undefined, concurrencyPerQueue: 2 }), /needs queueOf/);
});

test('a follower lists the ten longest queues, with their failing effects and dead letters', async () => {
  const run = ({ tenant }: Delivery): Promise<never> => (tenant === 'down' ? assert.fail() : hang());
  const cluster = await startTestCluster({ app: webhooks({ run, maxAttempts: 2, backoffMs: 4000 }) });
  const leader = await cluster.leader();
  const follower = cluster.node((leader.nodeId % 3) + 1);
  await cluster.run(leader.commands.post(['down', 15]));
  await cluster.advance(5000);
  await cluster.run(leader.commands.post(['down', 5]));
  for (const count of [1, 2, 3, 4, 5, 1100, 6, 7, 8, 9, 10]) {
    await cluster.run(leader.commands.post([`tenant-${count}`, count]));
  }
  await cluster.advance(100);
  const queues = await cluster.run(follower.effects.queues());
  assert.deepEqual(queues.slice(0, 2), [
    { effect: 'webhook', queue: 'tenant-1100', pending: 1100, failing: 0, dead: 0 },
    { effect: 'webhook', queue: 'down', pending: 0, failing: 5, dead: 15 },
  ]);
  assert.deepEqual(
    queues.slice(2).map(({ pending }) => pending),
    [10, 9, 8, 7, 6, 5, 4, 3],
  );
  assert.equal((await cluster.run(follower.effects.list()))[0]?.queue, 'down');
  // The status never waits for a count.
  assert.deepEqual(clusterStatus(leader.raft).effectQueues, []);
  await cluster.advance(10);
  assert.deepEqual(clusterStatus(leader.raft).effectQueues, queues);
});

test('the backlog of one queue counts towards maxEffects for all', async () => {
  const cluster = await startTestCluster({ app: webhooks({ run: hang }, { maxEffects: 10 }), nodes: 1 });
  await cluster.run(cluster.node(1).commands.post(['hanging', 10]));
  assert.equal((await failureOf(cluster.run(cluster.node(1).commands.post(['healthy', 1])))).code, 'BUSY');
});

for (const seed of [1, 2, 3, 4]) {
  test(`no effect is stranded by failures, failovers and retried dead letters, with seed ${seed}`, async () => {
    const { random } = seededRandom({ logId: { term: 1, index: seed }, timeMs: 0, version: 1, nonce: seed });
    const succeeded = new Set<string>();
    const app = webhooks({
      run(_input, { key }) {
        const draw = random();
        assert.ok(draw > 0.5);
        return draw > 0.6 ? succeeded.add(key).size : hang();
      },
      concurrency: 3,
      concurrencyPerQueue: 2,
      timeoutMs: 20,
      backoffMs: 1,
      maxAttempts: 3,
    });
    const cluster = await startTestCluster({ app, seed });
    const retryDeadLetters = async (): Promise<void> => {
      const { deadLetters } = await cluster.leader();
      const letters = await cluster.run(deadLetters.list());
      await cluster.run(Promise.all(letters.toReversed().map(({ key }) => deadLetters.retry(key))));
    };
    for (let round = 1; round <= 30; round += 1) {
      const { nodeId, commands } = await cluster.leader();
      await cluster.run(commands.post([`tenant-${round % 4}`, 5]));
      await retryDeadLetters();
      if (round % 10 === 3) {
        cluster.crash(nodeId);
        await cluster.restart(nodeId);
      } else if (round % 10 === 7) {
        cluster.partition([nodeId]);
        await cluster.advance(5000);
        cluster.heal();
        await cluster.advance(1000);
      }
    }
    for (let round = 0; round < 20; round += 1) {
      await cluster.advance(500);
      await retryDeadLetters();
    }
    assert.deepEqual([succeeded.size, await cluster.run((await cluster.leader()).effects.list())], [150, []]);
  });
}
