import assert from 'node:assert/strict';
import { test } from 'node:test';
import { handleOf } from 'zlayer-consensus/extension';
import { memoryKind } from '../src/index.ts';
import { PENDING_UPGRADES } from '../src/upkeep/releases.ts';
import { release, start } from './support/releases.ts';

test('a host that is down counts with its last versions until it is removed', async () => {
  const { hosts, write, deploy, status } = await start();
  await write('a');
  await hosts.stop(3);
  await deploy(release(1, 2), [1, 2]);
  await hosts.advance(6000);
  assert.equal(await write('b'), 1);
  await hosts.run(hosts.host(1).node.removeMember(3));
  await hosts.advance(3000);
  assert.deepEqual([(await status()).versions, await write('c')], [{ shop: 2 }, 2]);
});

test('the version rises while an upgraded host is down, and does not fall when that is rolled back', async () => {
  const { hosts, write, deploy, status } = await start();
  await write('a');
  await deploy(release(1, 2), [3]);
  await hosts.stop(3);
  await deploy(release(1, 2), [1, 2]);
  assert.equal(await write('b'), 2);
  const { signal } = await hosts.restart(3, release(1, 1));
  await hosts.until(() => signal.aborted, 'the refusal', 10_000);
  assert.match(signal.reason.message, /start a release that supports version 2/);
  const { versions, hosts: all } = await status();
  assert.deepEqual([versions, all[2]?.versions], [{ shop: 2 }, { shop: { min: 1, max: 2 } }]);
});

test('an awake group applies no write with the old version once its leader knows of the new one', async () => {
  const { hosts, write, deploy } = await start();
  await deploy(release(1, 2), [1, 2]);
  await hosts.stop(3);
  assert.equal(await write('a'), 1);
  const starting = hosts.launch(3, release(1, 2), hosts.ids);
  await hosts.until(() => hosts.host(1).parts.catalogue.activeVersion('shop') === 2, 'the new version');
  const writes = [1, 2].map((id) => hosts.host(id).group('shop', 'a').propose('b'));
  assert.deepEqual(await hosts.run(Promise.all(writes)), [2, 2]);
  await hosts.run(starting);
});

test('versions.min can be raised after an upgrade, and is refused before it', async () => {
  const { hosts, write, read, deploy, status, asleep } = await start(release(1, 1), 4);
  const keys = [...'abcdef'];
  for (const key of keys) {
    await write('x', key);
  }
  await asleep();
  await deploy(release(1, 2), hosts.ids);
  await hosts.advance(3000);
  assert.equal((await status()).outdatedCount, 6);
  assert.ok(hosts.running.every(({ parts }) => !handleOf(parts.node).measurements.counts.get('replica.woken')));
  await write('y');
  await asleep();
  assert.equal((await status()).outdatedCount, 5);

  const { client } = hosts.connect();
  await assert.rejects(deploy(release(2, 3), [2]), { code: 'STORAGE', message: /zlayer-consensus groups upgrade/ });
  assert.deepEqual((await status()).hosts[1]?.versions, { shop: { min: 1, max: 2 } });
  await assert.rejects(hosts.run(client.upgrade({ timeoutMs: 2000 })), { code: 'MEMBERSHIP', message: /host 2/ });
  await deploy(release(1, 2), [2], 'kill');

  const timesMs = [hosts.nowMs];
  const report = await hosts.run(client.upgrade({ groupsPerSecond: 2, onProgress: () => timesMs.push(hosts.nowMs) }));
  assert.deepEqual([report, (await status()).outdatedCount], [{ groupCount: 5 }, 0]);
  assert.ok(timesMs.length === 6 && Math.max(...timesMs) - Math.min(...timesMs) >= 2500);
  await deploy(release(2, 2), hosts.ids, 'kill');
  await hosts.run(hosts.host(1).drain(4));
  for (const key of keys.slice(1)) {
    assert.deepEqual([await write('z', key), await read(1, key)], [2, 'x1,z2']);
  }
});

test('groups that have never hibernated can drop the old version too', async () => {
  const { hosts, write, read, deploy } = await start();
  await write('a');
  await deploy(release(1, 2));
  for (const item of 'bcd') {
    await write(item);
    await hosts.advance(1000);
  }
  await write('a', 'new');
  await deploy(release(2, 2), hosts.ids, 'kill');
  assert.deepEqual([await read(1), await write('b', 'new')], ['a1,b2,c2,d2', 2]);
});

test('an upgrade continues after a group whose migration fails, and then reports it', async () => {
  const { hosts, write, deploy, status } = await start();
  await write('bad');
  await write('good', 'b');
  const shop = memoryKind({
    versions: { min: 1, max: 2 },
    migrations: { 2: (items) => assert.deepEqual(items, ['good1']) },
    initialState: (): string[] => [],
    apply: (items, item: string) => items.push(item),
    query: (items, _query: null) => items.join(),
  });
  await deploy({ kinds: { shop } });
  const upgrading = hosts.connect().client.upgrade({ timeoutMs: 5000 });
  await assert.rejects(hosts.run(upgrading), {
    code: 'MIGRATION_FAILED',
    message: /^1 of 2 groups .* the migration to version 2 failed/,
  });
  assert.equal((await status()).outdatedCount, 1);
});

test('new code applies no request of a group that has hibernated, even on a replica that was away', async () => {
  const { hosts, write, readAll, deploy, asleep } = await start();
  await write('a');
  await hosts.stop(3);
  await write('b');
  await asleep();
  await deploy(release(1, 1, '!'), hosts.ids, 'kill');
  await write('c');
  await hosts.advance(1000);
  assert.deepEqual(await readAll(), Array(3).fill('a1,b1,c1!'));
});

test('new code applies no request of a group that was awake at a graceful stop', async () => {
  const { write, readAll, deploy } = await start();
  await write('a');
  await deploy(release(1, 1, '!'));
  assert.deepEqual(await readAll(), Array(3).fill('a1'));
});

test('new code applies no old request when the only replica of a group moves', async () => {
  const { hosts, write, read, deploy } = await start(release(1, 1), 1);
  await write('a');
  const next = { ...release(1, 1, '!'), replicationFactor: 1 };
  await deploy(next, [1]);
  const launching = hosts.launch(2, next, [1, 2]);
  await hosts.until(() => hosts.network.isListening(2), 'host 2 to listen');
  await hosts.run(Promise.all([launching, hosts.host(1).node.addLearner(2, hosts.addressOf(2))]));
  await hosts.run(hosts.host(1).drain(1));
  assert.equal(await read(2), 'a1');
});

test('an upgrade fails while a host holds the new version back, and waits for one that is being deployed', async () => {
  const { hosts, write, deploy, asleep } = await start();
  await write('a');
  await asleep();
  await deploy(release(1, 2), [1, 2]);
  const { client } = hosts.connect();
  const message = /host 3 supports '\w+' only up to version 1/;
  await assert.rejects(hosts.run(client.upgrade({ timeoutMs: 2000 })), { code: 'MEMBERSHIP', message });
  const upgrading = client.upgrade();
  await deploy(release(1, 2), [3]);
  assert.deepEqual(await hosts.run(upgrading), { groupCount: 1 });
});

test('a replay that differs after a crash stops only that replica, and the previous release saves it', async () => {
  const { hosts, write, read, deploy, status, asleep } = await start();
  await write('a', 'other');
  await asleep();
  await write('a');
  await hosts.advance(1000);
  await deploy(release(1, 1, '!'), [2], 'kill');
  assert.deepEqual([await read(2), await read(2, 'other')], ['a1', 'a1']);
  const [failed, ...others] = (await status()).groups?.unhealthy.filter(({ reason }) => reason === 'failed') ?? [];
  assert.deepEqual([failed?.key, failed?.host, others], ['a', 2, []]);
  assert.match(failed?.message ?? '', /the replay of its log differs/);

  await asleep();
  await deploy(release(1, 1), [2]);
  await hosts.run(hosts.connect().client.upgrade());
  await deploy(release(1, 1, '!'), [2]);
  assert.deepEqual([await read(2), hosts.host(2).parts.replicas.failures.size], ['a1', 0]);
});

test('the operator can accept a replay that differs', async (context) => {
  const { hosts, write, read, deploy } = await start(release(1, 1), 1);
  await write('a');
  await hosts.advance(1000);
  await deploy(release(1, 1, '!'), [1], 'kill');
  const refusal = await read(1).then(assert.fail, (error) => error.cause);
  context.after(() => Reflect.deleteProperty(process.env, 'ZLAYER_ACCEPT_REPLAY'));
  process.env['ZLAYER_ACCEPT_REPLAY'] = refusal.override;
  await deploy(release(1, 1, '!'), [1]);
  assert.equal(await read(1), 'a1!');
});

test('another initial state is logged, and existing groups keep theirs', async () => {
  const { hosts, write, read, deploy } = await start(release(1, 1), 1);
  await write('a');
  const shop = memoryKind({
    initialState: () => ['gift'],
    apply: (items, item: string) => items.push(item),
    query: (items, _query: null) => items.join(),
  });
  await deploy({ kinds: { shop } }, [1]);
  assert.equal(await read(1), 'a1');
  assert.match(hosts.logLines.join(), /initialState has changed/);
});

test('a kind must have valid versions, and those of its state machine', async () => {
  await assert.rejects(start(release(2, 1), 1), RangeError);
  const { write } = await start({ kinds: { shop: { instantiate: release(1, 2).kinds.shop.instantiate } } }, 1);
  await assert.rejects(write('a'), /must have the `versions` of its state machine/);
});

test('the pages of the groups that need an upgrade omit none, although the hosts end their pages at other IDs', async (t) => {
  const { hosts, write } = await start();
  await write('a');
  const ids = Array.from({ length: 25_000 }, (_, at) => at + 1);
  for (const [at, { parts }] of hosts.running.entries()) {
    const own = ids.filter((id) => (id % 10 === 0 ? at === 0 : at === 1));
    t.mock.method(parts.releases, 'ownPending', async (after: number) =>
      own.filter((id) => id > after).slice(0, 10_000),
    );
  }
  const { catalogue, releases } = hosts.host(1).parts;
  const listed: number[] = [];
  for (let page = 0; page < 3; page += 1) {
    listed.push(...(await hosts.run(releases.listPending(listed.at(-1) ?? 0, catalogue.newDeadline()))));
  }
  assert.deepEqual(listed, ids);
});

test('an upgrade pauses between its calls to a host that is down', async (t) => {
  const { hosts, write, deploy, asleep } = await start();
  await write('a');
  await asleep();
  await deploy(release(1, 2));
  await hosts.stop(3);
  const calls = hosts.running.map(({ parts }) => t.mock.method(parts.replicas.network, 'callHost').mock);
  await assert.rejects(hosts.run(hosts.connect([1, 2]).client.upgrade({ timeoutMs: 2000 })), { code: 'MEMBERSHIP' });
  const count = calls.flatMap((mock) => mock.calls).filter((call) => call.arguments[1] === PENDING_UPGRADES).length;
  assert.ok(count > 1 && count <= 10, `${count} calls`);
});
