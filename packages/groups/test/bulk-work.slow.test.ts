/** The work that creating, waking and moving groups costs, counted in virtual time. */

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { handleOf } from 'zlayer-consensus/extension';
import type { Message } from 'zlayer-consensus/ports';
import { REPLICA_MESSAGES } from '../src/replicas/shared-network.ts';
import { WAKE } from '../src/upkeep/maintenance.ts';
import { list } from './support/kinds.ts';
import { addHost, assertIntact, catalogueOf, type ListHosts, recordOf, startWithGroups } from './support/placement.ts';
import { TestHosts } from './support/test-hosts.ts';

/** Drains a host. `batchSizes` are the numbers of moves that began at the same moment. */
async function movesOfDrain(t: TestContext, syncMaxMs: number): Promise<{ mostMoves: number; batchSizes: number[] }> {
  const hosts = await startWithGroups(0, { hostCount: 4, hardware: { syncMaxMs } });
  const keys = Array.from({ length: 40 }, (_, index) => String(index));
  await hosts.run(Promise.all(keys.map((key) => hosts.host(1).group('list', key).propose(key))));
  let mostMoves = 0;
  const startsAtMs = new Map<number, number>();
  for (const { router } of hosts.running.map(({ parts }) => parts)) {
    const maintain = router.maintain.bind(router);
    t.mock.method(router, 'maintain', (...args: Parameters<typeof maintain>) => {
      startsAtMs.set(hosts.nowMs, (startsAtMs.get(hosts.nowMs) ?? 0) + Number(args[1] === WAKE));
      return maintain(...args);
    });
  }
  const draining = hosts.host(1).drain(2);
  await hosts.until(() => {
    mostMoves = Math.max(mostMoves, catalogueOf(hosts).moves.size);
    return !catalogueOf(hosts).replicaCounts.has(2);
  }, 'the drain');
  await hosts.run(draining);
  await assertIntact(hosts);
  return { mostMoves, batchSizes: [...startsAtMs.values()].filter((count) => count > 0) };
}

/** Waits until the leader of the only group begins to replicate to a host, and returns its progress. */
async function firstProgressOf(hosts: ListHosts, id: number) {
  const find = () =>
    hosts.running
      .flatMap(({ parts }) => [...parts.replicas.awake.values()])
      .flatMap(({ handle }) => handle.progressOf(id) ?? [])[0];
  await hosts.until(() => find() !== undefined, `replication to host ${id}`);
  return find() ?? assert.fail();
}

test('in a wake storm, calls wait for their turn, and the number of awake groups stays bounded', async () => {
  const hosts = await TestHosts.start({ kinds: { list }, maxAwakeGroups: 8 });
  let mostAwake = 0;
  const write = async (index: number, timeoutMs: number): Promise<void> => {
    await hosts.host(1).group('list', `key ${index}`).propose('x', { timeoutMs });
    mostAwake = Math.max(mostAwake, ...hosts.running.map(({ parts }) => parts.replicas.awake.size));
  };
  await hosts.run(Promise.all(Array.from({ length: 100 }, (_, index) => write(index, 10_000))));
  assert.ok(mostAwake <= 16, `${mostAwake} groups were awake`);
  const results = await hosts.run(Promise.allSettled(Array.from({ length: 100 }, (_, index) => write(index, 130))));
  assert.ok(results.some((result) => result.status === 'rejected' && result.reason.limit === 'maxAwakeGroups'));
  for (const [index, result] of results.entries()) {
    if (result.status === 'fulfilled' || result.reason.retry === 'safe') {
      const items = await hosts.run(hosts.host(1).group('list', `key ${index}`).query(null));
      assert.equal(items.length, result.status === 'fulfilled' ? 2 : 1, `key ${index}`);
    }
  }
});

test('more than eight groups move at a time, in growing batches, only while moves are fast', async (t) => {
  const { mostMoves, batchSizes } = await movesOfDrain(t, 2);
  assert.ok(mostMoves > 8);
  assert.ok(batchSizes.length <= 6, `batches of ${batchSizes}`);
  assert.equal((await movesOfDrain(t, 250)).mostMoves, 8);
});

test('the first leader of a group does not probe the logs of the other founders', async () => {
  const hosts = await startWithGroups(0);
  const writing = hosts.host(1).group('list', '0').propose('x');
  const { state, matchIndex } = await firstProgressOf(hosts, 2);
  assert.deepEqual([state, matchIndex], ['replicate', 0]);
  await hosts.run(writing);
});

test('a rebuild replays no log, and hibernates without waiting for the host that is down', async (t) => {
  const hosts = await startWithGroups(1);
  await addHost(hosts, 4);
  hosts.crash(3);
  await hosts.advance(7000);
  const received: Message[] = [];
  const { replicas } = hosts.host(4).parts;
  const wake = replicas.wake.bind(replicas);
  t.mock.method(replicas, 'wake', async (...args: Parameters<typeof wake>) => {
    const replica = await wake(...args);
    const { inbound } = replica.handle;
    const receive = inbound.receive.bind(inbound);
    inbound.receive = (from, message, reply) => {
      received.push(message);
      receive(from, message, reply);
    };
    return replica;
  });
  const { id } = recordOf(hosts, '0');
  await hosts.run(hosts.host(1).drain(3));
  const appends = received.filter((message) => message.type === 'append-request');
  assert.ok(appends.length > 0 && appends.every(({ prevLogId }) => prevLogId.index > 0));
  await hosts.until(() => hosts.awakeCount === 0, 'hibernation', 1500);
  assert.deepEqual(hosts.host(4).parts.log.summary(id)?.lastLogId, hosts.host(1).parts.log.summary(id)?.lastLogId);
});

test('a host responds to a burst of batches a few times, and to all of them well within their timeout', async () => {
  const hosts = await startWithGroups(0);
  const { replicas, node } = hosts.host(1).parts;
  const request = { method: REPLICA_MESSAGES, body: new Uint8Array(0), timeoutMs: 5000, isUrgent: true };
  const handle = () => replicas.network.handle(2, request, handleOf(node).env.stopSignal).then(() => hosts.nowMs);
  const startedMs = hosts.nowMs;
  const responses: Promise<number>[] = [];
  for (let count = 0; count < 40; count += 1) {
    responses.push(handle());
    await hosts.advance(1);
  }
  const timesMs = await hosts.run(Promise.all(responses));
  assert.equal(new Set(timesMs).size, 3);
  assert.ok(Math.max(...timesMs) - startedMs < 100);
});
