import assert from 'node:assert/strict';
import { test } from 'node:test';
import { BusyError, PeerRefusedError } from 'zlayer-consensus';
import { sleep } from 'zlayer-consensus/toolkit';
import { memoryKind } from '../src/index.ts';
import { NoReplicaError } from '../src/replicas/errors.ts';
import { list } from './support/kinds.ts';
import { TestHosts } from './support/test-hosts.ts';

test('the first write creates a group, which every host can then call', async () => {
  const hosts = await TestHosts.start({ kinds: { list }, hostCount: 5 });
  for (const host of hosts.running) {
    assert.equal(await hosts.run(host.group('list', 'a').propose(`from ${host.id}`)), host.id);
  }
  for (const host of hosts.running) {
    assert.equal((await hosts.run(host.group('list', 'a').query(null))).length, 5);
    assert.equal(host.locate('list', 'a').length, 3);
  }
  assert.equal(hosts.awakeCount, 3);
  assert.deepEqual(hosts.logLines, []);
});

test('an idle group hibernates, and a call wakes it without an election timeout', async () => {
  const hosts = await TestHosts.start({ kinds: { list }, hostCount: 5 });
  for (const host of hosts.running) {
    const startMs = hosts.nowMs;
    assert.equal(await hosts.run(host.group('list', 'a').propose('x')), host.id);
    assert.ok(hosts.nowMs - startMs < 100, `${hosts.nowMs - startMs} ms`);
    await hosts.until(() => hosts.awakeCount === 0, 'hibernation', 11_000);
  }
  assert.deepEqual(hosts.logLines, []);
});

test('a registration pauses between its attempts while reads of the catalogue are refused', async (t) => {
  const hosts = await TestHosts.start({ kinds: { list } });
  const { catalogue } = hosts.host(1).parts;
  const attemptsMs = new Set<number>();
  const refuse = (): Promise<void> => {
    attemptsMs.add(hosts.nowMs);
    return Promise.reject(new BusyError('maxPendingReads', 'too many reads'));
  };
  await hosts.until(() => catalogue.isRegistered, 'the first registration');
  t.mock.method(catalogue, 'sync', refuse, { times: 3 });
  const check = t.mock.fn();
  catalogue.checkBeforeWrites(check);
  await hosts.run(catalogue.register(() => Promise.resolve()));
  assert.deepEqual([attemptsMs.size, check.mock.callCount()], [3, 1]);
});

for (const delayMs of [500, 10_000]) {
  test(`a hibernation that takes ${delayMs} ms completes, so that the next wake is not delayed`, async () => {
    const hosts = await TestHosts.start({ kinds: { list } });
    const group = hosts.host(1).group('list', 'a');
    await hosts.run(group.propose('x'));
    await hosts.until(() => hosts.awakeCount === 3, 'all replicas');
    const handles = hosts.running.flatMap(({ parts }) => [...parts.replicas.awake.values()].map((own) => own.handle));
    for (const { parts } of hosts.running) {
      // A replica stores its wake time before it hibernates.
      parts.log.setWakeTime = () => sleep(parts.replicas.timers, delayMs);
    }
    await hosts.until(() => handles.every(({ stopped }) => stopped !== null), 'the replicas to stop');
    assert.deepEqual(
      handles.map(({ hasHibernated }) => hasHibernated),
      [true, true, true],
    );
    const startMs = hosts.nowMs;
    assert.equal(await hosts.run(group.propose('x')), 2);
    assert.ok(hosts.nowMs - startMs < 100, `${hosts.nowMs - startMs} ms`);
  });
}

test('a deleted group is erased, and a later write creates an empty one', async () => {
  const hosts = await TestHosts.start({ kinds: { list } });
  await hosts.run(hosts.host(1).group('list', 'a').propose('old'));
  await hosts.run(hosts.host(2).delete('list', 'a'));
  await assert.rejects(hosts.run(hosts.host(3).group('list', 'a').query(null)), { code: 'NO_GROUP' });
  await hosts.until(() => hosts.running.every(({ parts }) => [...parts.log.groups()].length === 0), 'the erasure');
  assert.equal(await hosts.run(hosts.host(1).group('list', 'a').propose('new')), 1);
  assert.deepEqual(hosts.logLines, []);
});

test('concurrent first writes on all hosts go to one group', async () => {
  const hosts = await TestHosts.start({ kinds: { list }, hostCount: 5 });
  const lengths = await hosts.run(Promise.all(hosts.running.map((host) => host.group('list', 'a').propose('x'))));
  assert.deepEqual(lengths.toSorted(), [1, 2, 3, 4, 5]);
  assert.equal(hosts.host(1).parts.catalogue.state.groups.size, 1);
});

test('a request is copied when it is proposed', async () => {
  const kinds = { echo: memoryKind({ initialState: () => ({}), apply: (_state, request: number[]) => request }) };
  const hosts = await TestHosts.start({ kinds });
  const request = [1];
  const proposing = hosts.host(1).group('echo', 'a').propose(request);
  request.push(2);
  assert.deepEqual(await hosts.run(proposing), [1]);
});

test('a function runs only where a replica is, and elsewhere the error has the addresses', async () => {
  const hosts = await TestHosts.start({ kinds: { list }, hostCount: 5 });
  await hosts.run(hosts.host(1).group('list', 'a').propose('x'));
  const addresses = hosts.host(1).locate('list', 'a');
  for (const host of hosts.running) {
    const reading = hosts.run(host.group('list', 'a').read((items) => items.length));
    if (addresses.includes(host.node.address)) {
      assert.equal(await reading, 1);
    } else {
      await assert.rejects(reading, { code: 'NO_REPLICA', addresses });
    }
  }
});

test('a call can be retried if its last attempt was refused by a replaced host', async (t) => {
  const hosts = await TestHosts.start({ kinds: { list }, hostCount: 4 });
  await hosts.run(hosts.host(1).group('list', 'a').propose('x'));
  const addresses = hosts.host(1).locate('list', 'a');
  const host = hosts.running.find(({ node }) => !addresses.includes(node.address)) ?? assert.fail();
  t.mock.method(host.parts.replicas.network, 'call', () =>
    Promise.reject(new PeerRefusedError('instance', 'replaced')),
  );
  const proposing = hosts.run(host.group('list', 'a').propose('y', { timeoutMs: 500 }));
  await assert.rejects(proposing, { code: 'NOT_LEADER', message: /replaced/ });

  // Two replicas have failed, and the third is removed while it is tried.
  const record = host.parts.catalogue.find({ kind: 'list', key: 'a' }) ?? assert.fail();
  t.mock.method(host.parts.replicas.network, 'call', async (to: number) => {
    if (to !== record.replicas[2]?.host) {
      throw new NoReplicaError('failed');
    }
    t.mock.method(host.parts.catalogue, 'find', () => ({ ...record, replicas: record.replicas.slice(0, 2) }));
    throw new PeerRefusedError('instance', 'replaced');
  });
  await assert.rejects(hosts.run(host.group('list', 'a').propose('y')), { code: 'NO_REPLICA' });
});

test('a stale read wakes only one replica', async () => {
  const hosts = await TestHosts.start({ kinds: { list } });
  await hosts.run(hosts.host(1).group('list', 'a').propose('x'));
  await hosts.until(() => hosts.awakeCount === 0, 'hibernation');
  assert.deepEqual(await hosts.run(hosts.host(2).group('list', 'a').query(null, { consistency: 'stale' })), ['x']);
  assert.equal(await hosts.time.wait(10_000, () => hosts.awakeCount > 1), false);
  assert.equal(hosts.awakeCount, 0);
});

test('a long log is compacted when its group hibernates', async () => {
  const hosts = await TestHosts.start({ kinds: { list } });
  const group = hosts.host(1).group('list', 'a');
  await hosts.run(Promise.all(Array.from({ length: 200 }, () => group.propose('x'))));
  await hosts.until(() => hosts.awakeCount === 0, 'hibernation');
  assert.equal(await hosts.run(group.propose('x')), 201);
  const [replica] = hosts.host(1).parts.replicas.awake.values();
  assert.ok(replica !== undefined && replica.handle.status.snapshot.index >= 200);
});

test('awake and hibernating groups keep their writes through the crash of one host, and then of all', async () => {
  const hosts = await TestHosts.start({ kinds: { list }, hostCount: 5 });
  const keys = Array.from({ length: 20 }, (_, index) => `key ${index}`);
  const writeAll = (some: readonly string[], id: number): Promise<number[]> =>
    hosts.run(Promise.all(some.map((key) => hosts.host(id).group('list', key).propose('x'))));
  await writeAll(keys.slice(10), 1);
  await hosts.until(() => hosts.awakeCount === 0, 'hibernation');
  await writeAll(keys.slice(0, 10), 1);
  hosts.crash(1);
  await hosts.advance(100);
  assert.deepEqual(new Set(await writeAll(keys, 2)), new Set([2]));
  for (const id of hosts.ids) {
    hosts.crash(id);
  }
  await hosts.run(Promise.all(hosts.ids.map((id) => hosts.launch(id, {}, hosts.ids))));
  assert.deepEqual(new Set(await writeAll(keys, 1)), new Set([3]));
});

test('existing groups work while the catalogue has no quorum, and creating one times out', async () => {
  const hosts = await TestHosts.start({ kinds: { list }, hostCount: 5 });
  await hosts.run(hosts.host(1).group('list', 'a').propose('x'));
  await hosts.until(() => hosts.awakeCount === 0, 'hibernation');
  const [first = 0, second = 0] = hosts.host(1).parts.catalogue.find({ kind: 'list', key: 'a' })?.founders ?? [];
  for (const id of hosts.ids.filter((other) => other !== first && other !== second)) {
    hosts.crash(id);
  }
  assert.equal(await hosts.run(hosts.host(first).group('list', 'a').propose('y')), 2);
  await hosts.advance(10_000);
  assert.equal(await hosts.run(hosts.connect().client.group('list', 'a').propose('z')), 3);
  await assert.rejects(hosts.run(hosts.host(first).group('list', 'b').propose('y')), { retry: 'safe' });
});

test('a shutdown ends a background write that waits for its next attempt', async (t) => {
  const hosts = await TestHosts.start({ kinds: { list } });
  const { catalogue, node } = hosts.host(1).parts;
  t.mock.method(node, 'propose', () => Promise.reject(new BusyError('maxPendingProposals', 'too many writes')));
  const stopped = assert.rejects(catalogue.write({ type: 'forget', host: 9 }), { code: 'STOPPED' });
  await hosts.stop(1);
  await stopped;
});

test('hosts with an old copy of the catalogue cannot use a group whose deletion was acknowledged', async () => {
  const hosts = await TestHosts.start({ kinds: { list }, hostCount: 5 });
  await hosts.run(hosts.host(1).group('list', 'a').propose('x'));
  const record = hosts.host(1).parts.catalogue.find({ kind: 'list', key: 'a' });
  const [first = 0, second = 0] = record?.founders ?? [];
  const other = hosts.running.find(({ id }) => id !== first && id !== second);
  assert.ok(record && other);
  // Two of the three replicas are cut off after the seal, and before the catalogue removes the group.
  const { catalogue } = other.parts;
  const write = catalogue.write.bind(catalogue);
  catalogue.write = (request, deadline) => {
    if (request.type === 'delete') {
      hosts.isolate(first, second);
    }
    return write(request, deadline);
  };
  await hosts.run(other.delete('list', 'a'));
  const stale = hosts.host(first).group('list', 'a');
  await assert.rejects(hosts.run(stale.propose('y')), { code: 'BUSY', limit: 'deletion' });
  await assert.rejects(hosts.run(stale.query(null)), { retry: 'safe' });
  hosts.network.heal();
  assert.equal(await hosts.run(stale.propose('z')), 1);
});

test('the cluster finishes a deletion whose caller has crashed', async () => {
  const hosts = await TestHosts.start({ kinds: { list } });
  await hosts.run(hosts.host(1).group('list', 'a').propose('x'));
  void hosts.host(1).delete('list', 'a');
  await hosts.until(() => hosts.host(1).parts.catalogue.state.deleting.size === 1, 'the deletion to begin');
  hosts.crash(1);
  await hosts.until(() => hosts.host(2).locate('list', 'a').length === 0, 'the deletion to end');
});

test('a group without a quorum is deleted only by force', async () => {
  const hosts = await TestHosts.start({ kinds: { list }, hostCount: 5 });
  await hosts.run(hosts.host(1).group('list', 'a').propose('x'));
  const [first = 0, second = 0, third = 0] =
    hosts.host(1).parts.catalogue.find({ kind: 'list', key: 'a' })?.founders ?? [];
  hosts.crash(first);
  hosts.crash(second);
  await assert.rejects(hosts.run(hosts.host(third).delete('list', 'a')), { code: 'INDETERMINATE' });
  await hosts.run(hosts.host(third).delete('list', 'a', { force: true }));
  assert.deepEqual(hosts.host(third).locate('list', 'a'), []);
});

test('the cluster logs a deletion that it cannot finish, and finishes it when the group has a quorum again', async () => {
  const hosts = await TestHosts.start({ kinds: { list }, hostCount: 5 });
  await hosts.run(hosts.host(1).group('list', 'a').propose('x'));
  const [first = 0, second = 0, third = 0] =
    hosts.host(1).parts.catalogue.find({ kind: 'list', key: 'a' })?.founders ?? [];
  hosts.crash(first);
  hosts.crash(second);
  await assert.rejects(hosts.run(hosts.host(third).delete('list', 'a')), { code: 'INDETERMINATE' });
  await hosts.until(() => hosts.logLines.some((line) => line.includes('failed to finish the deletion')), 'the warning');
  await hosts.restart(first);
  await hosts.until(() => hosts.host(third).locate('list', 'a').length === 0, 'the deletion to end');
});

test('a host that has lost its groups but not its catalogue does not start', async () => {
  const hosts = await TestHosts.start({ kinds: { list } });
  await hosts.run(hosts.host(1).group('list', 'a').propose('x'));
  await hosts.run(hosts.host(3).shutdown());
  hosts.crash(3);
  hosts.machine(3).groupsDisk = hosts.newDisk();
  await assert.rejects(hosts.restart(3), { code: 'IDENTITY', reason: 'data-lost' });
});

test('a snapshot that fails before hibernation is logged, and the group keeps its writes', async () => {
  const hosts = await TestHosts.start({ kinds: { list }, hostCount: 1 });
  const group = hosts.host(1).group('list', 'a');
  await hosts.run(Promise.all(Array.from({ length: 100 }, () => group.propose('x'))));
  const [replica = assert.fail()] = hosts.host(1).parts.replicas.awake.values();
  replica.node.raft.runtime.stateMachine.snapshot = () => Promise.reject(new Error('a bug in snapshot'));
  await hosts.until(() => hosts.awakeCount === 0, 'hibernation');
  assert.match(hosts.logLines.join('\n'), /list\/"a": a snapshot could not be built.*a bug in snapshot/);
  assert.equal(await hosts.run(group.propose('x')), 101);
});

test('a replica stays awake while it handles the call of another replica', async () => {
  const hosts = await TestHosts.start({ kinds: { list } });
  await hosts.run(hosts.host(1).group('list', 'a').propose('x'));
  await hosts.until(() => hosts.awakeCount === 3, 'all replicas');
  const { replicas } = hosts.host(2).parts;
  const [callee] = replicas.awake.values();
  assert.ok(callee !== undefined);
  callee.node.onCall(() => sleep(replicas.timers, 30_000).then(() => callee.handle.stopped === null));
  assert.equal(await hosts.run(hosts.host(1).parts.replicas.call(2, callee, null, { timeoutMs: 60_000 })), true);
  await hosts.until(() => hosts.awakeCount === 0, 'hibernation');
});
