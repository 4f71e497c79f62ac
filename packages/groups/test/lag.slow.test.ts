/** A replica counts for a status or a stop only if it has caught up. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ProtocolError } from 'zlayer-consensus';
import { HIBERNATING_CHECKS_MAX } from '../src/status/lag.ts';
import { REPLICA_POSITIONS } from '../src/upkeep/repair.ts';
import { list } from './support/kinds.ts';
import { withhold, withholdEntries } from './support/lag.ts';
import { TestHosts, type TestHostsOptions } from './support/test-hosts.ts';

const kinds = { list };

async function start(options: Partial<TestHostsOptions<typeof kinds>> = {}) {
  const hosts = await TestHosts.start({ kinds, hibernateAfterMs: 2000, ...options });
  const leader = () => hosts.running.find(({ node }) => node.isLeader()) ?? assert.fail();
  return {
    hosts,
    leader,
    ready: () => hosts.until(() => hosts.running.every(({ node }) => node.health().ready), 'readiness'),
    write: (key = 'a') => hosts.host(1).group('list', key).propose('x'),
    drain: (id: number) => hosts.run(hosts.host(id).node.drain({ timeoutMs: 12_000 })),
    async health(): Promise<string> {
      const { health, groups } = await hosts.run(hosts.host(1).status());
      return [health, ...(groups?.unhealthy ?? []).map(({ key, reason }) => `${key} ${reason}`)].join();
    },
    async canStop(host: number) {
      const { problems, notes } = (await hosts.run(leader().parts.stops.assessAll()))[host - 1] ?? assert.fail();
      return { problems: problems.join(), notes: notes.join() };
    },
  };
}

/** Host 3 lacks the last write to the group `a`. */
async function startLagging(options: Partial<TestHostsOptions<typeof kinds>> = {}) {
  const cluster = await start(options);
  await cluster.ready();
  await cluster.hosts.run(cluster.write());
  const catchUp = withholdEntries(cluster.hosts.host(3));
  await cluster.hosts.run(cluster.write());
  return { ...cluster, catchUp };
}

const WAIT_FOR_3 = /wait for host 3, whose replicas are catching up.*list\/"a"/;

test('a lagging replica fails the status, can-stop and a drain, until it has caught up', async () => {
  const { hosts, health, canStop, drain, catchUp } = await startLagging({ hibernateAfterMs: 60_000 });
  assert.equal(await health(), 'degraded,a behind');
  assert.match((await canStop(2)).problems, WAIT_FOR_3);
  assert.equal((await canStop(3)).problems, '');
  await assert.rejects(drain(2), { code: 'TIMEOUT', message: WAIT_FOR_3 });
  hosts.time.timeline.after(1000, catchUp);
  await drain(2);
  assert.equal(await health(), 'healthy');
});

test('a host stops without a drain although another one lags', async () => {
  const { hosts } = await startLagging();
  const beganMs = hosts.nowMs;
  await hosts.stop(2);
  assert.ok(hosts.nowMs - beganMs < 3000);
});

test('the lag of a hibernating group is found before and during its repair, without a wake', async (t) => {
  const { hosts, ready, write, canStop } = await start();
  await ready();
  await hosts.run(write());
  await hosts.until(() => hosts.awakeCount === 0, 'hibernation');
  const runs = hosts.running.map(({ parts }) => t.mock.method(parts.repair, 'run', async () => undefined));
  const reconnect = hosts.isolate(3);
  await hosts.run(write());
  await hosts.advance(30_000);
  reconnect();
  await hosts.advance(5000);
  assert.match((await canStop(2)).problems, WAIT_FOR_3);
  assert.equal(hosts.awakeCount, 0);

  const { repair, replicas, stops } = hosts.host(2).parts;
  const stalled = t.mock.method(replicas.network, 'callHost', () => new Promise(() => undefined));
  runs[1]?.mock.restore();
  void repair.run();
  await hosts.until(() => stalled.mock.callCount() >= 2, 'the calls of the repair');
  stalled.mock.restore();
  assert.deepEqual(
    (await hosts.run(stops.reportLag(3000))).lagging.map(({ host }) => host),
    [3],
  );
});

test('a group of five can spare a host beside one lagging replica, but not beside two', async () => {
  const { hosts, write, canStop } = await startLagging({ hostCount: 5, replicationFactor: 5 });
  assert.equal((await canStop(2)).problems, '');
  withholdEntries(hosts.host(4));
  await hosts.run(write());
  assert.match((await canStop(2)).problems, /host 3, whose replicas are catching up, or host 4/);
});

test('the target of a move may lag', async () => {
  const { hosts, ready, write, health, canStop } = await start({ hostCount: 4 });
  await ready();
  await hosts.run(write());
  const { catalogue } = hosts.host(1).parts;
  const holders = catalogue.find({ kind: 'list', key: 'a' })?.replicas.map(({ host }) => host) ?? [];
  const [staying = 0, , source = 0] = holders;
  const target = hosts.running.find(({ id }) => !holders.includes(id)) ?? assert.fail();
  withholdEntries(target);
  await hosts.run(
    hosts
      .host(1)
      .drain(source, { timeoutMs: 4000 })
      .catch(() => undefined),
  );
  await hosts.until(() => target.parts.replicas.awake.size > 0, 'the move');
  assert.deepEqual([await health(), (await canStop(staying)).problems], ['healthy', '']);
  assert.equal(catalogue.state.moves.size, 1);
});

test('can-stop says that a host has not reported its lag, and relies on the others', async (t) => {
  const { hosts, leader, canStop, catchUp } = await startLagging();
  const silent = leader().id === 1 ? 2 : 1;
  t.mock.method(hosts.host(silent).parts.stops, 'reportLag', () => Promise.reject(new ProtocolError('invalid')));
  assert.match((await canStop(silent)).problems, WAIT_FOR_3);
  catchUp();
  await hosts.advance(10_000);
  const { problems, notes } = await canStop(silent);
  assert.equal(problems, '');
  assert.match(notes, /has not reported the lag of its groups/);
});

test('a host with too many groups to check says so, and may stop once their repair has advanced', async (t) => {
  const { hosts, ready, write, health, drain } = await start();
  await ready();
  await hosts.run(write());
  await hosts.until(() => hosts.awakeCount === 0, 'hibernation');
  const { repair } = hosts.host(2).parts;
  const pending = Array.from({ length: HIBERNATING_CHECKS_MAX + 1 }, () => repair.ownGroups()).flat();
  t.mock.method(repair, 'pendingGroups', () => pending);
  assert.equal(await health(), 'degraded,a behind');
  assert.match(hosts.logLines.join(), /host 2 cannot check 1 groups for lag/);
  await assert.rejects(drain(2), /lag cannot be checked while more than 5000 groups await their repair/);
  pending.pop();
  await drain(2);
});

test('a lagging replica prevents a stop even if it is the last of thousands that are checked', async (t) => {
  const { hosts, ready, write, canStop } = await start();
  await ready();
  await hosts.run(Promise.all([write('current'), write('a')]));
  await hosts.until(() => hosts.awakeCount === 0, 'hibernation');
  for (const { parts } of hosts.running) {
    t.mock.method(parts.repair, 'run', async () => undefined);
  }
  const reconnect = hosts.isolate(3);
  await hosts.run(write('a'));
  await hosts.advance(30_000);
  reconnect();
  await hosts.advance(5000);

  const idOf = (key: string) => hosts.host(1).parts.catalogue.find({ kind: 'list', key })?.id ?? assert.fail();
  const pending = [...Array.from({ length: HIBERNATING_CHECKS_MAX - 1 }, () => idOf('current')), idOf('a')];
  for (const { parts } of hosts.running) {
    t.mock.method(parts.repair, 'pendingGroups', () => pending);
  }
  assert.match((await canStop(2)).problems, WAIT_FOR_3);
});

test('groups that keep starting, waking and being deleted are healthy, and a stop is granted meanwhile', async () => {
  const { hosts, ready, write, health, drain } = await start({ hibernateAfterMs: 100 });
  hosts.network.add({ applies: () => true, condition: { delayMinMs: 10, delayMaxMs: 10 } });
  let isDone = false;
  const pause = (ms: number) => new Promise<void>((resolve) => hosts.machine(1).running?.process.setTimer(ms, resolve));
  const callers = [0, 300, 500, 700, 900].map(async (pauseMs, key) => {
    while (!isDone) {
      await write(String(key));
      await (key === 1 ? hosts.host(1).delete('list', '1') : pause(pauseMs));
    }
  });
  await ready();
  for (let sample = 0; sample < 30; sample += 1) {
    assert.equal(await health(), 'healthy', `sample ${sample}`);
    await hosts.advance(70);
  }
  await drain(2);
  isDone = true;
  await hosts.run(Promise.all(callers));
});

test('a group that was in use whenever the repair ran is healthy once it hibernates', async () => {
  const { hosts, ready, write, health } = await start({ hibernateAfterMs: 10_000 });
  await ready();
  await hosts.run(write());
  const { repair } = hosts.host(1).parts;
  repair.restart();
  await hosts.until(() => repair.unrepaired().length === 1, 'the hibernation of the group');
  assert.equal(await health(), 'healthy');
});

test('a group that stays without a leader fails the status, although its logs are equal', async () => {
  const { hosts, ready, write, health } = await start();
  await ready();
  await hosts.run(write());
  await hosts.until(() => hosts.awakeCount === 0, 'hibernation');
  const ends = hosts.running.map((host) => withhold(host, ['pre-vote-request', 'vote-request']));
  await assert.rejects(hosts.run(write()));
  assert.equal(await health(), 'degraded,a behind');
  for (const end of ends) {
    end();
  }
  await hosts.run(write());
  assert.equal(await health(), 'healthy');
});

test('a status pauses between its polls of a replica that lags', async (t) => {
  const { hosts, health } = await startLagging({ hibernateAfterMs: 60_000 });
  const calls = hosts.running.map(({ parts }) => t.mock.method(parts.replicas.network, 'callHost').mock);
  assert.equal(await health(), 'degraded,a behind');
  const count = calls.flatMap((mock) => mock.calls).filter((call) => call.arguments[1] === REPLICA_POSITIONS).length;
  assert.ok(count > 1 && count <= 30, `${count} polls`);
});
