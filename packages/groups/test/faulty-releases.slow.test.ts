/** A drain never lets a faulty release reach the last right replica of a group. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { clusterStatus } from '../../consensus/src/node/service/cluster-status.ts';
import { Router } from '../src/routing/router.ts';
import { WAKE } from '../src/upkeep/maintenance.ts';
import { release, type Shops, start } from './support/releases.ts';
import { TestHosts } from './support/test-hosts.ts';

const [RIGHT, FAULTY] = [release(1, 1), release(1, 1, '!')];

function drain({ hosts }: Shops, id: number): Promise<void> {
  return hosts.run(hosts.host(id).node.drain({ timeoutMs: 20_000 }));
}

async function rollOut(cluster: Shops, next: typeof RIGHT, ids: readonly number[]): Promise<void> {
  for (const id of ids) {
    await drain(cluster, id);
    await cluster.deploy(next, [id]);
  }
}

/** Returns what `can-stop` holds against the stop of each host. */
async function objections({ hosts }: Shops): Promise<string[]> {
  const leader = hosts.running.find(({ node }) => node.isLeader()) ?? assert.fail();
  return (await hosts.run(leader.parts.stops.assessAll())).map(({ problems }) => problems.join());
}

async function assertAllRefused(cluster: Shops, message: RegExp): Promise<void> {
  for (const id of cluster.hosts.ids.toReversed()) {
    await assert.rejects(drain(cluster, id), { code: 'MEMBERSHIP', message });
  }
  for (const objection of await objections(cluster)) {
    assert.match(objection, message);
  }
}

test('the host of the last right replica is not drained, and the refusal names the way back', async () => {
  const cluster = await start();
  const { hosts } = cluster;
  await cluster.write('x');
  await rollOut(cluster, FAULTY, [1, 2]);
  await cluster.write('y');
  await assertAllRefused(cluster, /host 3 are fenced.*with the previous one, without a drain.*groups replace-state/);

  await cluster.deploy(RIGHT, [1]);
  await cluster.deploy(RIGHT, [2]);
  await hosts.run(hosts.connect().client.replaceState({ group: 'all', from: 3 }));
  await cluster.asleep();
  assert.deepEqual(await cluster.readAll(), Array(3).fill('x1,y1'));
  await rollOut(cluster, RIGHT, [3, 2, 1]);
});

test('a replay that differs stops every drain, until its host runs the previous release again', async () => {
  const cluster = await start(RIGHT, 5);
  const { hosts } = cluster;
  await cluster.write('x');
  await hosts.advance(1000);
  const crashed = hosts.host(1).parts.catalogue.find({ kind: 'shop', key: 'a' })?.replicas[1]?.host ?? 0;
  await cluster.deploy(FAULTY, [crashed], 'kill');
  await cluster.asleep();
  await assertAllRefused(cluster, new RegExp(`REPLAY_DIFFERS.*restart host ${crashed} with the release from before`));

  await cluster.deploy(RIGHT, [crashed]);
  await rollOut(cluster, RIGHT, hosts.ids);
  assert.equal(await cluster.read(crashed), 'x1');
});

test('a drain replays the groups that were awake when all hosts crashed', async () => {
  const cluster = await start();
  await cluster.write('x');
  await cluster.hosts.advance(1000);
  await cluster.deploy(RIGHT, [1, 2, 3], 'kill');
  await cluster.deploy(FAULTY, [1]);
  await assert.rejects(drain(cluster, 2), { code: 'MEMBERSHIP', message: /host 1 .*REPLAY_DIFFERS/ });
});

test('a difference is found although all hosts have restarted before it was compared', async (t) => {
  const cluster = await start();
  const { hosts } = cluster;
  await cluster.deploy(FAULTY, [1, 2]);
  await cluster.write('x');
  await hosts.advance(300);
  // The repair would find the difference too, but a drain may come first.
  const { maintain } = Router.prototype;
  t.mock.method(Router.prototype, 'maintain', function (this: Router, ...call: Parameters<typeof maintain>) {
    return call[1] === WAKE ? Promise.reject(new Error('not yet')) : maintain.apply(this, call);
  });
  await hosts.run(Promise.all(hosts.ids.map((id) => hosts.stop(id))));
  await hosts.run(Promise.all(hosts.ids.map((id) => hosts.launch(id, id === 3 ? RIGHT : FAULTY, hosts.ids))));
  await assert.rejects(drain(cluster, 3), { code: 'MEMBERSHIP', message: /host 3 are fenced/ });
});

test('a correct rollout wakes no group that has hibernated, and continues after crashes', async () => {
  const cluster = await start();
  const { hosts } = cluster;
  await cluster.write('x');
  await cluster.asleep();
  for (const id of hosts.ids) {
    await drain(cluster, id);
    assert.equal(hosts.awakeCount, 0);
    await cluster.deploy(RIGHT, [id]);
  }
  for (const id of hosts.ids) {
    await cluster.write('y', `key ${id}`);
    await drain(cluster, id);
    await cluster.write('z');
    await cluster.deploy(RIGHT, [id], 'kill');
  }
  await drain(cluster, 1);
});

test('the last working replica is not drained before the hosts whose replicas have failed', async () => {
  const cluster = await start();
  const broken = { kinds: { shop: { instantiate: () => Promise.reject(new Error('a bug')) } } };
  await cluster.write('x');
  await cluster.asleep();
  await rollOut(cluster, broken, [1, 2]);
  await assert.rejects(cluster.write('y'));
  await assert.rejects(drain(cluster, 3), {
    code: 'TIMEOUT',
    message: /first restart host 1 or 2 with a release that/,
  });
  await rollOut(cluster, RIGHT, [1, 2, 3]);
  assert.equal(await cluster.read(3), 'x1');
});

test('canStop of a host, which cannot see the replicas of groups, names drain', async () => {
  const { hosts } = await start();
  for (const { node, parts } of hosts.running) {
    assert.throws(() => node.canStop(2), { code: 'MEMBERSHIP', message: /node\.drain\(\) on host 2.*can-stop/ });
    assert.ok(clusterStatus(parts.node.raft).members.every(({ canStop }) => canStop === null));
  }
});

test('the leader task of a host outlasts the writes of its groups, and ends before that of the next leader', async () => {
  for (let seed = 1; seed <= 10; seed += 1) {
    const config = { electionTimeoutMinMs: 300, electionTimeoutMaxMs: 330, heartbeatIntervalMs: 20 * seed };
    const hosts = await TestHosts.start({ ...RIGHT, seed, config });
    const signals: AbortSignal[] = [];
    const overlaps: boolean[] = [];
    for (const { parts } of hosts.running) {
      parts.node.whileLeader((signal) => {
        overlaps.push(signals.some(({ aborted }) => !aborted));
        signals.push(signal);
      });
    }
    await hosts.run(Promise.all(['a', 'b', 'c'].map((key) => hosts.host(1).group('shop', key).propose('x'))));
    await hosts.advance(2000);
    assert.deepEqual(
      signals.map(({ aborted }) => aborted),
      [false],
    );
    hosts.isolate(hosts.running.find(({ node }) => node.isLeader())?.node.nodeId ?? 0);
    await hosts.until(() => signals.length === 2, 'the next task');
    assert.deepEqual(overlaps, [false, false]);
  }
});
