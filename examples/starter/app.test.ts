// These tests run three simulated nodes in this process, in virtual time.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { startTestCluster } from 'zlayer-consensus-testing';
import { app } from './app.ts';
import { app as deployedApp } from './deployed-app.ts';

test('a seat is sold once, even after a failover', async () => {
  const cluster = await startTestCluster({ app });
  const first = await cluster.leader();
  await cluster.run(first.commands.book({ seat: 'A1', buyer: 'Ada' }));
  cluster.crash(first.nodeId);
  const second = await cluster.leader();
  const result = await cluster.run(second.commands.book({ seat: 'A1', buyer: 'Bob' }));
  assert.deepEqual(result, { ok: false, error: { code: 'TAKEN', status: 409, owner: 'Ada' } });
  await cluster.agreedState();
});

test('the deployed release can be upgraded to this one', async () => {
  const cluster = await startTestCluster({ app: deployedApp });
  // The upgrade fails if the releases differ for any of these calls, so make one for each outcome of each command.
  await cluster.run(cluster.node(1).commands.book({ seat: 'A1', buyer: 'Ada' }));
  await cluster.run(cluster.node(1).commands.book({ seat: 'A1', buyer: 'Bob' }));
  const upgraded = await cluster.upgrade({ app }, (node) =>
    cluster.run(node.commands.book({ seat: `B${node.nodeId}`, buyer: 'Cleo' })),
  );
  const seats = await upgraded.run(upgraded.node(1).queries.list());
  assert.deepEqual(seats, { A1: 'Ada', B1: 'Cleo', B2: 'Cleo', B3: 'Cleo' });
  await upgraded.agreedState();
});
