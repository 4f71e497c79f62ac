/** The series that end, which OpenTelemetry's SDK would repeat for ever. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { handleOf } from 'zlayer-consensus/extension';
import { startTestCluster } from 'zlayer-consensus-testing';
import { openTelemetryOf } from './open-telemetry-reader.ts';

const RELEASE = { initialState: () => ({}), apply: () => null };

test("a former leader's gauges become neutral, and return when it leads again", async () => {
  const cluster = await startTestCluster(RELEASE);
  const first = await cluster.leader();
  const [down = 0, next = 0] = [1, 2, 3].filter((id) => id !== first.nodeId);
  const read = openTelemetryOf(first);
  const gauges = async () => ({
    spare: (await read('voters.spare')).get(''),
    lags: (await read('peer.lag')).get(String(down)) !== 0,
    isSilent: (await read('peer.contact.age')).get(String(down)) !== 0,
  });
  await cluster.run(first.propose(1));
  cluster.crash(down);
  await cluster.run(first.propose(2));
  await cluster.advance(20_000);
  assert.deepEqual(await gauges(), { spare: 0, lags: true, isSilent: true });
  await cluster.run(first.transferLeadership(next));
  await cluster.advance(1000);
  assert.deepEqual(await gauges(), { spare: 1, lags: false, isSilent: false });
  await cluster.run(cluster.node(next).transferLeadership(first.nodeId));
  await cluster.advance(20_000);
  assert.deepEqual(await gauges(), { spare: 0, lags: true, isSilent: true });
});

test("a series that an extension's gauge no longer has becomes 0", async () => {
  const node = (await startTestCluster({ ...RELEASE, nodes: 1 })).node(1);
  const dead = new Map([['mail', 2]]);
  const gauge = { name: 'dead', type: 'gauge', unit: '', description: '', attribute: 'effect' } as const;
  handleOf(node).extend({ metrics: [{ ...gauge, read: () => [...dead] }] });
  const read = openTelemetryOf(node);
  assert.deepEqual(await read('dead'), dead);
  dead.clear();
  assert.deepEqual(await read('dead'), new Map([['mail', 0]]));
});

test('a node that has stopped with its reporting is not exported as a ready leader, and is read no more', async () => {
  const cluster = await startTestCluster({ ...RELEASE, nodes: 1 });
  const node = await cluster.leader();
  let readCount = 0;
  const count = () => [[null, ++readCount] as const];
  handleOf(node).extend({ metrics: [{ name: 'reads', type: 'gauge', unit: '', description: '', read: count }] });
  const read = openTelemetryOf(node);
  assert.equal((await read('role')).get('leader'), 1);
  read.stop();
  await cluster.run(node.shutdown());
  assert.deepEqual([(await read('role')).get('leader'), (await read('ready')).get(''), readCount], [0, 0, 2]);
});
