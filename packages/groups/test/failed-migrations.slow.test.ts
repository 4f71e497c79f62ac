import assert from 'node:assert/strict';
import { test } from 'node:test';
import { handleOf } from 'zlayer-consensus/extension';
import { memoryKind } from '../src/index.ts';
import { TestHosts } from './support/test-hosts.ts';

type Migrate = (items: string[]) => undefined;

const upperCase: Migrate = (items) => void items.splice(0, items.length, ...items.map((item) => item.toUpperCase()));

const faulty: Migrate = (items) => {
  upperCase(items);
  assert.ok(!items.includes('BAD'), 'a bad item');
};

function release(migration?: Migrate) {
  const shop = memoryKind({
    ...(migration && { versions: { min: 1, max: 2 }, migrations: { 2: migration } }),
    initialState: (): string[] => [],
    apply: (items, item: string) => items.push(item),
    query: (items, _query: null) => items.join(),
  });
  return { kinds: { shop } };
}

const FAILURE = { code: 'MIGRATION_FAILED', message: /the migration to version 2 failed: a bad item/ };

async function start(migration: Migrate, hostCount = 3) {
  const hosts = await TestHosts.start({ ...release(), hostCount, replicationFactor: 3, hibernateAfterMs: 2000 });
  const group = (key: string, id = 1) => hosts.host(id).group('shop', key);
  const asleep = () => hosts.until(() => hosts.awakeCount === 0, 'all groups to hibernate');
  const deploy = async (next: Migrate, ids = hosts.ids): Promise<void> => {
    for (const id of ids) {
      await hosts.stop(id);
      await hosts.restart(id, release(next));
    }
    await hosts.advance(3000);
  };
  for (const key of ['good', 'bad']) {
    await hosts.run(group(key).propose(key));
  }
  await asleep();
  await deploy(migration);
  const failsAtOnce = async (call: Promise<unknown>): Promise<void> => {
    const { clock, config } = handleOf(hosts.host(1).parts.node).env;
    const startedMs = clock.nowMs();
    await assert.rejects(hosts.run(call), FAILURE);
    assert.ok(clock.nowMs() - startedMs < config.electionTimeoutMinMs);
  };
  return { hosts, group, asleep, deploy, failsAtOnce };
}

test('only the group whose migration throws fails, at once and with that error, on every host', async (t) => {
  const migration = t.mock.fn(faulty);
  const { hosts, group, asleep, failsAtOnce } = await start(migration, 4);
  assert.equal(await hosts.run(group('good').query(null)), 'GOOD');
  await asleep();
  migration.mock.resetCalls();
  for (const id of hosts.ids) {
    await failsAtOnce(group('bad', id).query(null));
    await failsAtOnce(group('bad', id).propose('a'));
    await asleep();
  }
  assert.equal(migration.mock.callCount(), 3);
  assert.equal(await hosts.run(group('bad').query(null, { consistency: 'stale' })), 'bad');
  const { groups, outdatedCount } = await hosts.run(hosts.host(1).status());
  assert.deepEqual([groups?.unhealthy.map(({ key }) => key), outdatedCount], [['bad'], 1]);
  assert.match(groups?.unhealthy[0]?.message ?? '', FAILURE.message);
});

test('the group fails while a host has the faulty release, and is migrated by a corrected one', async () => {
  const { hosts, group, asleep, deploy, failsAtOnce } = await start(faulty);
  await failsAtOnce(group('bad').query(null));
  for (const id of [1, 2]) {
    await deploy(upperCase, [id]);
    for (const caller of hosts.ids) {
      await failsAtOnce(group('bad', caller).query(null));
    }
    await asleep();
  }
  await deploy(upperCase, [3]);
  assert.equal(await hosts.run(group('bad', 2).query(null)), 'BAD');
  assert.deepEqual((await hosts.run(hosts.host(1).status())).groups?.unhealthy, []);
});

test('a group is migrated, or fails, while one of its hosts is down', async () => {
  const { hosts, group, failsAtOnce } = await start(faulty);
  hosts.crash(3, false);
  await hosts.advance(5000);
  assert.equal(await hosts.run(group('good').query(null)), 'GOOD');
  await failsAtOnce(group('bad').query(null));
});

test('a group that has failed is named by a drain, and does not block it', async () => {
  const { hosts, group, failsAtOnce } = await start(faulty);
  await failsAtOnce(group('bad').query(null));
  await hosts.run(hosts.host(2).node.drain());
  assert.match(hosts.logLines.join('\n'), /groups that have failed are ignored \(1, such as .*bad/);
});

test('a group that was migrated without its faulty host still needs its quorum', async () => {
  const { hosts, group, deploy, failsAtOnce } = await start(faulty);
  await deploy(upperCase, [1, 2]);
  await failsAtOnce(group('bad', 3).query(null));
  hosts.machine(3).running?.process.stall(10_000);
  await hosts.advance(5000);
  // These writes keep the group awake until host 3 has caught up.
  for (let second = 0; second < 10; second += 1) {
    await hosts.run(group('bad').propose('a'));
    await hosts.advance(1000);
  }
  hosts.crash(1, false);
  const draining = hosts.host(2).node.drain({ timeoutMs: 1000 });
  await assert.rejects(hosts.run(draining), { code: 'TIMEOUT', message: /would lose their quorum .*bad/ });
});
