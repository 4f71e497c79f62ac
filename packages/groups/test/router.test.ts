import assert from 'node:assert/strict';
import { test } from 'node:test';
import { catalogueOf, hostsOf, leaderOf, recordOf, startWithGroups } from './support/placement.ts';

test('a call goes to the next replica if a host has not learned of the group', async () => {
  const hosts = await startWithGroups(0, { hostCount: 5 });
  const leader = leaderOf(hosts);
  const [caller = 0, behind = 0, ...others] = hosts.ids.filter((id) => id !== leader.id);
  hosts.network.add({ applies: (from, to) => from === leader.id && to === behind, condition: { isCut: true } });
  const request = { type: 'create', kind: 'list', key: 'a', hosts: [behind, ...others], maxGroups: 1 } as const;
  await hosts.run(hosts.host(caller).parts.catalogue.write(request));
  assert.equal(await hosts.run(hosts.host(caller).group('list', 'a').propose('x')), 1);
});

test('a call avoids a host that the catalogue records as down', async () => {
  const hosts = await startWithGroups(1, { hostCount: 4 });
  const ids = recordOf(hosts, '0').replicas.map(({ host }) => host);
  const caller = hosts.running.find(({ id }) => !ids.includes(id)) ?? assert.fail();
  const [down = 0] = ids;
  hosts.isolate(down);
  await hosts.until(() => caller.parts.catalogue.state.hosts.get(down)?.isDown === true, 'the catalogue');
  assert.equal(await hosts.run(caller.group('list', '0').propose('x', { timeoutMs: 500 })), 2);
});

test('a host that shuts down completes the writes that it has relayed, and refuses later ones', async () => {
  const hosts = await startWithGroups(1, { hostCount: 4 });
  const ids = recordOf(hosts, '0').replicas.map(({ host }) => host);
  const caller = hosts.running.find(({ id }) => !ids.includes(id)) ?? assert.fail();
  const keepWriting = async (): Promise<never> => {
    for (;;) {
      await caller.group('list', '0').propose('x');
    }
  };
  await hosts.run(Promise.all([assert.rejects(keepWriting(), { code: 'STOPPED' }), caller.shutdown()]));
});

test('a host that is down is not recorded as up when the catalogue gets a new leader', async () => {
  const hosts = await startWithGroups(0);
  const leader = leaderOf(hosts);
  const [down = 0, next = 0] = hosts.ids.filter((id) => id !== leader.id);
  const isDown = (): boolean => catalogueOf(hosts).hosts.get(down)?.isDown === true;
  hosts.isolate(down);
  await hosts.until(isDown, 'the catalogue');
  // The leader checks the hosts periodically, so one election could fall just after a check.
  for (const id of [next, leader.id, next]) {
    await hosts.run(leaderOf(hosts).node.transferLeadership(id));
    assert.equal(await hosts.time.wait(2000, () => !isDown()), false);
  }
});

test('a group is not created on a host whose drain has begun since the group was placed', async (t) => {
  const hosts = await startWithGroups(0, { hostCount: 4 });
  const { catalogue } = hosts.host(1).parts;
  const write = catalogue.write.bind(catalogue);
  let drained: number | undefined;
  t.mock.method(catalogue, 'write', async (...[request, deadline]: Parameters<typeof write>) => {
    if (request.type === 'create' && drained === undefined) {
      drained = request.hosts[0] ?? assert.fail();
      await hosts.host(2).drain(drained);
    }
    return await write(request, deadline);
  });
  await hosts.run(hosts.host(1).group('list', 'a').propose('x'));
  assert.deepEqual(
    hostsOf(hosts, 'a'),
    hosts.ids.filter((id) => id !== drained),
  );
});
