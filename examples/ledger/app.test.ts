// These tests run three simulated nodes in this process, in virtual time. Their tables are in a temporary folder.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { startTestCluster } from 'zlayer-consensus-testing';
import { app } from './app.ts';
import { app as deployedApp } from './deployed-app.ts';

const ADA = { id: 'ada', email: 'ada@example.com' };
const BOB = { id: 'bob', email: 'bob@example.com' };
const RENT = { from: 'ada', to: 'bob', cents: 30, reference: 'rent' };

test('a transfer that is retried after a failover moves the money once', async () => {
  await using cluster = await startTestCluster({ app });
  const first = await cluster.leader();
  await cluster.run(Promise.all([first.commands.open(ADA), first.commands.open(BOB)]));
  await cluster.run(first.commands.deposit({ to: 'ada', cents: 100, reference: 'salary' }));
  await cluster.run(first.commands.transfer(RENT, { idempotencyKey: 'may' }));
  cluster.crash(first.nodeId);
  const second = await cluster.leader();
  await cluster.run(second.commands.transfer(RENT, { idempotencyKey: 'may' }));
  const { items } = await cluster.run(second.queries.statement({ account: 'ada' }));
  const balances = items.map(({ balance }) => balance);
  assert.deepEqual(balances, [70, 100]);
  await cluster.restart(first.nodeId);
  await cluster.agreedState();
});

test('the deployed release can be upgraded to this one', async () => {
  await using cluster = await startTestCluster({ app: deployedApp });
  const { commands } = cluster.node(1);
  // The upgrade fails if the releases differ for any of these calls, so make one for each outcome of each command.
  await cluster.run(commands.deposit({ to: 'ada', cents: 100, reference: 'no account' }));
  await cluster.run(commands.transfer(RENT));
  await cluster.run(Promise.all([commands.open(ADA), commands.open(BOB)]));
  await assert.rejects(cluster.run(commands.open({ ...ADA, id: 'twin' })), /accounts.by.email/);
  await cluster.run(commands.transfer(RENT));
  await cluster.run(commands.deposit({ to: 'ada', cents: 500, reference: 'salary' }));
  const upgraded = await cluster.upgrade({ app }, (node) => cluster.run(node.commands.transfer(RENT)));
  const bob = await upgraded.run(upgraded.node(1).queries.accountOf(BOB.email));
  assert.equal(bob.cents, 120);
  await upgraded.agreedState();
});
