/** A new cluster serves nothing before its highest version is active, and members compare the results of a migration. */
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { createNode } from 'zlayer-consensus';
import { appBuilder } from 'zlayer-consensus/app';
import { ConsensusClient } from 'zlayer-consensus/client';
import { SILENT_LOGGER } from 'zlayer-consensus/toolkit';
import { freeAddresses } from '../../../../test/support/free-addresses.ts';
import { temporaryDirectory } from '../../../../test/support/temporary-directory.ts';
import { until } from '../../../../test/support/until.ts';

const { command, query, define } = appBuilder(() => ({ mark: 'none' }));
const commands = { version: command({ run: (_state, _input: null, { version }) => version }) };
const queries = { mark: query({ run: (state) => state.mark }) };

/** Node `id` runs a release whose migration stores `marks[id - 1]`, or that has only version 1 if that is `null`. */
async function create(t: TestContext, marks: (string | null)[]) {
  const peers = await freeAddresses(marks.length);
  const config = { heartbeatIntervalMs: 100, electionTimeoutMinMs: 1000, electionTimeoutMaxMs: 1500 };
  const nodes = await Promise.all(
    marks.map((mark, at) => {
      const migrations = { 2: (state) => void Object.assign(state, { mark }) };
      const app = define({ commands, queries, ...(mark !== null && { versions: { min: 1, max: 2 }, migrations }) });
      const place = { id: at + 1, address: peers[at], peers, directory: temporaryDirectory() };
      return createNode({ ...place, app, config, logger: SILENT_LOGGER });
    }),
  );
  const client = new ConsensusClient({ endpoints: peers });
  t.after(() => Promise.all([client.close(), ...nodes.map((node) => node.shutdown())]));
  for (const node of nodes) {
    node.ready.catch(() => undefined);
  }
  return { nodes, api: client.app() };
}

test('the first calls of clients and of nodes wait for the version', async (t) => {
  const { nodes, api } = await create(t, ['a', 'a', 'a']);
  await Promise.all(
    nodes.map((node) =>
      node.raft.runtime.waiters.until(
        () => node.raft.runtime.group.core.isInCluster && node.leaderId() !== null,
        20_000,
      ),
    ),
  );
  const callers = [api, ...nodes];
  const results = await Promise.all(callers.flatMap((each) => [each.commands.version(null), each.queries.mark()]));
  assert.deepEqual(
    results.map((result) => result.value ?? result),
    callers.flatMap(() => [2, 'a']),
  );
});

test('a node is ready only at that version', async (t) => {
  const { nodes } = await create(t, ['a', 'a', 'a']);
  assert.deepEqual(await Promise.all(nodes.map((node) => node.ready.then(() => node.requestVersion()))), [2, 2, 2]);
});

test('founders with different releases serve the version that all have', async (t) => {
  const { nodes, api } = await create(t, ['a', 'a', null]);
  await nodes[2].ready;
  assert.equal((await api.commands.version(null)).value, 1);
});

test('a migration with different results is not activated, and the cluster then serves the old version', async (t) => {
  const { nodes, api } = await create(t, ['a', 'a', 'b']);
  await Promise.all(nodes.map((node) => node.ready));
  assert.deepEqual([(await api.commands.version(null)).value, await api.queries.mark()], [1, 'none']);
  const { health, waiters } = nodes[0].raft.runtime;
  await waiters.until(() => health.isStated('MIGRATION_FAILED'), 20_000);
  const { message } = nodes[0].health().reasons.find(({ code }) => code === 'MIGRATION_FAILED');
  assert.match(message, /has another result on node .* than on node \d: .*or their states differed before/);
});

test('a cluster without requests is still new after a restart', async (t) => {
  const peers = await freeAddresses(3);
  const directories = peers.map(() => temporaryDirectory());
  const config = { heartbeatIntervalMs: 100, electionTimeoutMinMs: 1000, electionTimeoutMaxMs: 1500 };
  const open = async (id: number, max: number) => {
    const app = define({ commands, queries, versions: { min: 1, max } });
    const place = { id, address: peers[id - 1], peers, directory: directories[id - 1] };
    const node = await createNode({ ...place, app, config, logger: SILENT_LOGGER });
    t.after(() => node.shutdown());
    node.ready.catch(() => undefined);
    return node;
  };
  const first = await Promise.all([1, 2, 3].map((id) => open(id, 1)));
  await Promise.all(first.map((node) => node.ready.then(() => node.raft.trigger().snapshot())));
  await Promise.all(first.map((node) => node.shutdown()));
  const nodes = await Promise.all([1, 2].map((id) => open(id, 2)));
  const call = nodes[0].commands.version(null, { timeoutMs: 30_000 });
  await until(() => nodes.some((node) => node.health().reasons.some(({ code }) => code === 'VERSION_BLOCKED')));
  await open(3, 2);
  assert.equal((await call).value, 2);
});
