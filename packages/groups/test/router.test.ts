import assert from 'node:assert/strict';
import { test } from 'node:test';
import { leaderOf, recordOf, startWithGroups } from './support/placement.ts';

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
