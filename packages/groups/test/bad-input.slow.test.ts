import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MemStateMachine } from 'zlayer-consensus/storage/memory';
import { type Kind, type MemoryCalls, startHost } from '../src/index.ts';
import { list } from './support/kinds.ts';
import { TestHosts } from './support/test-hosts.ts';

test('startHost rejects invalid kinds and unknown options', async () => {
  const options = { id: 1, address: '127.0.0.1:1', peers: ['127.0.0.1:1'], directory: null };
  for (const kinds of [{}, { 'a/b': list }, { list: {} }]) {
    await assert.rejects(startHost({ ...options, kinds: kinds as never }), { name: 'TypeError', message: /kinds/ });
  }
  await assert.rejects(startHost({ ...options, kinds: { list }, replicas: 3 } as never), /replicas/);
});

test('an unknown kind, a bad key or a bad request is rejected, and creates no group', async () => {
  const hosts = await TestHosts.start({ kinds: { list }, config: { maxRequestBytes: 1000 } });
  const host = hosts.host(1);
  assert.throws(() => host.group('toString' as never, 'a'), /has no kind "toString".*its kinds are list/);
  assert.throws(() => host.group('list', 'é'.repeat(129)), { name: 'RangeError', message: /1 to 256 bytes, not 258/ });
  assert.throws(() => host.group('list', ''), RangeError);
  assert.throws(() => host.group('list', 7 as never), TypeError);
  await assert.rejects(host.group('list', 'a').propose('x'.repeat(2000)), { code: 'PAYLOAD_TOO_LARGE' });
  await assert.rejects(host.group('list', 'a').propose((() => 1) as never), { code: 'SERIALIZATION' });
  await assert.rejects(hosts.run(host.group('list', 'a').query(null)), { code: 'NO_GROUP' });
});

test('a host refuses a value that expands from a client, but not from its application', async () => {
  const hosts = await TestHosts.start({ kinds: { list }, hostCount: 4 });
  const group = hosts.connect().client.group('list', 'a');
  // Safe: the kind accepts any value.
  const sparse = new Array(5000) as never;
  const firstOf = (query: null) => group.watchQuery(query)[Symbol.asyncIterator]().next();
  await hosts.run(group.propose('x'));
  const refused = [group.propose(sparse), group.query(sparse), firstOf(sparse)];
  const watched = firstOf(null);
  const refusal = { code: 'SERIALIZATION', message: /was not applied/ };
  await hosts.run(Promise.all(refused.map((call) => assert.rejects(call, refusal))));
  assert.deepEqual((await hosts.run(watched)).value, ['x']);
  assert.equal(await hosts.run(group.propose('y')), 2);
  // One of the hosts has no replica, and relays its calls.
  for (const host of hosts.running) {
    const length = await hosts.run(host.group('list', 'a').propose(sparse));
    assert.equal((await hosts.run(host.group('list', 'a').query(sparse))).length, length);
  }
});

test('a first write near maxRequestBytes creates its group only if it fits', async () => {
  const hosts = await TestHosts.start({ kinds: { list }, hostCount: 1, config: { maxRequestBytes: 1000 } });
  const { client } = hosts.connect();
  for (const group of [client.group('list', 'a'), hosts.host(1).group('list', 'b')]) {
    const write = (length: number) => hosts.run(group.propose('x'.repeat(length))).catch(({ code }) => code);
    for (let length = 1000; (await write(length)) === 'PAYLOAD_TOO_LARGE'; length -= 1) {
      await assert.rejects(hosts.run(group.query(null)), { code: 'NO_GROUP' });
    }
    assert.equal((await hosts.run(group.query(null))).length, 1);
  }
});

test('a kind that one host lacks: its groups continue without that host, and new ones need enough hosts', async () => {
  const hosts = await TestHosts.start({ kinds: { list, other: list } });
  await hosts.run(hosts.host(1).group('other', 'a').propose('x'));
  hosts.crash(3);
  await hosts.restart(3, { kinds: { list } });
  await hosts.until(() => hosts.host(3).parts.catalogue.isRegistered, 'the registration');
  await hosts.advance(100);
  assert.equal(await hosts.run(hosts.host(1).group('other', 'a').propose('y')), 2);
  await hosts.until(() => hosts.logLines.some((line) => line.includes("does not have the kind 'other'")), 'the error');
  await assert.rejects(hosts.run(hosts.host(1).group('other', 'b').propose('x')), {
    code: 'MEMBERSHIP',
    message: /needs 3 hosts with the kind 'other', and these have it: (1, 2|2, 1);/,
  });
  assert.equal(await hosts.run(hosts.host(3).group('list', 'b').propose('x')), 1);
});

test('an exception in apply fails only its request', async () => {
  const hosts = await TestHosts.start({ kinds: { list }, hostCount: 5 });
  for (const host of hosts.running) {
    await assert.rejects(hosts.run(host.group('list', 'a').propose('throw')), { code: 'APPLY_FAILED' });
    assert.equal(await hosts.run(host.group('list', 'a').propose('x')), host.id);
  }
});

test('a group whose state machine crashes stops alone, and can be deleted by force', async () => {
  const fragile: Kind<object, MemoryCalls<boolean, void, never, never>> = {
    instantiate: () => ({
      stateMachine: new MemStateMachine({
        initialState: () => ({}),
        apply: (_state, isFine: boolean) => assert.ok(isFine, 'a bug in apply'),
        fatalApplyErrors: true,
      }),
      attach: (node) => node,
    }),
  };
  const hosts = await TestHosts.start({ kinds: { fragile } });
  const group = (key: string) => hosts.host(1).group('fragile', key);
  await assert.rejects(hosts.run(group('a').propose(false)), { code: 'INDETERMINATE' });
  await hosts.advance(10_000);
  await assert.rejects(hosts.run(group('a').propose(true)), {
    code: 'NO_REPLICA',
    message: /fragile\/"a".*a bug in apply/,
  });
  await hosts.run(group('b').propose(true));
  assert.ok(hosts.running.every(({ signal }) => !signal.aborted));
  await hosts.run(hosts.host(1).delete('fragile', 'a', { force: true }));
  await hosts.run(group('a').propose(true));
});

test('a group whose state machine has crashed has all its writes once a release fixes it', async () => {
  const kindWith = (isFixed: boolean): Kind<object, MemoryCalls<string, number, never, never>> => ({
    instantiate: () => ({
      stateMachine: new MemStateMachine({
        initialState: (): string[] => [],
        apply: (items, item: string) => (isFixed || item !== 'bad' ? items.push(item) : assert.fail('a bug in apply')),
        fatalApplyErrors: true,
      }),
      attach: (node) => node,
    }),
  });
  const hosts = await TestHosts.start({ kinds: { fragile: kindWith(false) } });
  const group = (key: string) => hosts.host(1).group('fragile', key);
  await hosts.run(Promise.all([group('a').propose('x'), group('b').propose('x')]));
  await assert.rejects(hosts.run(group('a').propose('bad')), { code: 'INDETERMINATE' });
  assert.equal(await hosts.run(group('b').propose('y')), 2);
  await hosts.advance(30_000);
  assert.equal((await hosts.run(hosts.host(1).status())).groups?.unhealthy[0]?.key, 'a');
  for (const id of hosts.ids) {
    hosts.crash(id);
    await hosts.restart(id, { kinds: { fragile: kindWith(true) } });
  }
  assert.deepEqual(await hosts.run(group('a').read((items) => structuredClone(items))), ['x', 'bad']);
});

test('a flood on one group fails with BUSY, and other groups take writes', async () => {
  const hosts = await TestHosts.start({
    kinds: { list },
    config: { maxUncommittedBytes: 40_000, maxRequestBytes: 2000 },
  });
  const group = (key: string) => hosts.host(1).group('list', key);
  await hosts.run(Promise.all([group('flooded').propose('x'), group('other').propose('x')]));
  const flood = Promise.allSettled(Array.from({ length: 200 }, () => group('flooded').propose('x'.repeat(1000))));
  assert.equal(await hosts.run(group('other').propose('x'.repeat(1000))), 2);
  const codes = (await hosts.run(flood)).map((result) => (result.status === 'rejected' ? result.reason.code : 'ok'));
  assert.deepEqual(new Set(codes), new Set(['ok', 'BUSY']));
  const acceptedCount = codes.filter((code) => code === 'ok').length;
  assert.equal((await hosts.run(group('flooded').query(null))).length, 1 + acceptedCount);
});

test('maxGroups limits creation, and not the existing groups', async () => {
  const hosts = await TestHosts.start({ kinds: { list }, maxGroups: 1 });
  const group = (key: string) => hosts.host(1).group('list', key);
  await hosts.run(group('a').propose('x'));
  await assert.rejects(hosts.run(group('b').propose('x')), { code: 'BUSY', limit: 'maxGroups' });
  assert.equal(await hosts.run(group('a').propose('x')), 2);
  await hosts.run(hosts.host(1).delete('list', 'a'));
  assert.equal(await hosts.run(group('b').propose('x')), 1);
});

test('with too little disk space, writes fail with NO_SPACE, and reads and deletions work', async () => {
  const hosts = await TestHosts.start({ kinds: { list } });
  const group = (key: string) => hosts.host(1).group('list', key);
  await hosts.run(Promise.all([group('a').propose('x'), group('b').propose('x')]));
  for (const id of hosts.ids) {
    hosts.machine(id).catalogueDisk.conditions.setLow(true);
  }
  await hosts.until(() => hosts.awakeCount === 0, 'hibernation');
  await assert.rejects(hosts.run(group('a').propose('y')), { code: 'NO_SPACE' });
  await assert.rejects(hosts.run(group('c').propose('y')), { code: 'NO_SPACE' });
  assert.deepEqual(await hosts.run(group('a').query(null)), ['x']);
  await hosts.run(hosts.host(1).delete('list', 'b'));
  for (const id of hosts.ids) {
    hosts.machine(id).catalogueDisk.conditions.heal();
  }
  await hosts.until(() => hosts.host(1).parts.replicas.shared.diskSpace.hasSpace, 'free space');
  await hosts.until(() => hosts.awakeCount === 0, 'hibernation');
  assert.equal(await hosts.run(group('a').propose('y')), 2);
});

test('a host whose disk is full stops, its groups continue, and it catches up once it has space', async () => {
  const hosts = await TestHosts.start({ kinds: { list } });
  await hosts.run(hosts.host(1).group('list', 'a').propose('x'));
  hosts.machine(3).groupsDisk.conditions.setFull(true);
  assert.equal(await hosts.run(hosts.host(1).group('list', 'a').propose('y')), 2);
  await hosts.until(() => hosts.host(3).signal.aborted, 'the host to stop');
  await assert.rejects(hosts.run(hosts.host(3).group('list', 'a').propose('z')), { code: 'FATAL' });
  await hosts.run(hosts.host(3).shutdown());
  assert.equal(await hosts.run(hosts.host(2).group('list', 'a').propose('z')), 3);
  hosts.crash(3);
  hosts.machine(3).groupsDisk.conditions.heal();
  const group = (await hosts.restart(3)).group('list', 'a');
  assert.deepEqual(await hosts.run(group.read((items) => [...items])), ['x', 'y', 'z']);
});

test('the first write after a wake fails with NO_SPACE if only other hosts are full, and new groups avoid them', async () => {
  const hosts = await TestHosts.start({ kinds: { list }, hostCount: 5, hibernateAfterMs: 500 });
  const { catalogue } = hosts.host(1).parts;
  const hostsOf = (key: string): number[] =>
    catalogue.find({ kind: 'list', key })?.replicas.map(({ host }) => host) ?? [];
  const group = (key: string) => hosts.host(1).group('list', key);
  await hosts.run(group('a').propose('x'));
  const full = hostsOf('a')
    .filter((id) => id !== 1)
    .slice(0, 2)
    .sort();
  const whenRecorded = (hasSpace: boolean): Promise<void> =>
    hosts.until(
      () =>
        hosts.awakeCount === 0 &&
        hosts.running.every(({ parts }) =>
          full.every((id) => parts.catalogue.state.hosts.get(id)?.hasSpace === hasSpace),
        ),
      'the catalogue',
    );
  for (const id of full) {
    hosts.machine(id).catalogueDisk.conditions.setLow(true);
  }
  await whenRecorded(false);
  for (const host of hosts.running) {
    await assert.rejects(hosts.run(host.group('list', 'a').propose('y')), { code: 'NO_SPACE' });
  }
  assert.deepEqual(await hosts.run(group('a').query(null)), ['x']);
  for (const key of ['b', 'c', 'd']) {
    await hosts.run(group(key).propose('x'));
    assert.deepEqual(
      hostsOf(key).filter((id) => full.includes(id)),
      [],
    );
  }
  for (const id of full) {
    hosts.machine(id).catalogueDisk.conditions.heal();
  }
  await whenRecorded(true);
  assert.equal(await hosts.run(group('a').propose('y')), 2);
});

test('a host logs the stalled logs of many groups once, and then once in ten seconds', async () => {
  const hosts = await TestHosts.start({ kinds: { list }, hibernateAfterMs: 60_000 });
  const keys = Array.from({ length: 8 }, (_, key) => String(key));
  await hosts.run(Promise.all(keys.map((key) => hosts.host(1).group('list', key).propose('x'))));
  for (const { handle } of hosts.host(1).parts.replicas.awake.values()) {
    handle.env.events.emit({ type: 'reason-stated', reason: { code: 'LOG_STALLED', message: 'stalled' } });
    handle.env.events.emit({ type: 'reason-stated', reason: { code: 'LOG_DIVERGED', message: 'diverged' } });
  }
  const countOf = (text: string): number => hosts.logLines.filter((line) => line.endsWith(text)).length;
  await hosts.advance(1000);
  assert.deepEqual([countOf('stalled'), countOf('diverged')], [1, 8]);
  await hosts.advance(10_000);
  assert.equal(countOf('stalled'), 2);
});

test('a full host creates groups on the others, and a client creates none if all are full', async () => {
  const hosts = await TestHosts.start({ kinds: { list }, hostCount: 4 });
  const { catalogue } = hosts.host(1).parts;
  const fill = (id: number): Promise<void> => {
    hosts.machine(id).catalogueDisk.conditions.setLow(true);
    return hosts.until(() => catalogue.state.hosts.get(id)?.hasSpace === false, 'the catalogue');
  };
  await fill(1);
  assert.equal(await hosts.run(hosts.host(1).group('list', 'a').propose('x')), 1);
  for (const id of [2, 3, 4]) {
    await fill(id);
  }
  await assert.rejects(hosts.run(hosts.connect([1]).client.group('list', 'b').propose('x')), { code: 'NO_SPACE' });
  assert.equal(catalogue.state.groups.size, 1);
});
