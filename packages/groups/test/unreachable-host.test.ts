import assert from 'node:assert/strict';
import { test } from 'node:test';
import { memoryKind } from '../src/index.ts';
import { TestHosts } from './support/test-hosts.ts';

const list = memoryKind({ initialState: (): string[] => [], apply: (items, item: string) => items.push(item) });

for (const role of ['leads', 'follows']) {
  test(`a host that accepts no connections, and ${role} in the catalogue, hands over its awake groups`, async () => {
    const hosts = await TestHosts.start({ kinds: { list }, hostCount: 3, hibernateAfterMs: 600_000 });
    const isLeader = (id: number): boolean => hosts.host(id).node.isLeader();
    const id = hosts.ids.find((each) => isLeader(each) === (role === 'leads')) ?? assert.fail();
    await hosts.run(hosts.host(id).group('list', 'a').propose('first'));
    const [replica] = hosts.host(id).parts.replicas.awake.values();
    assert.ok(replica !== undefined);
    await hosts.run(replica.node.transferLeadership(id));
    hosts.network.closedPorts.set(id, 'cut');
    await hosts.until(
      () => !replica.handle.isLeader,
      'the handover',
      10 * replica.handle.env.config.electionTimeoutMaxMs,
    );
    for (const other of hosts.ids.filter((each) => each !== id)) {
      await hosts.run(hosts.host(other).group('list', 'a').propose('next'));
    }
  });
}
