import assert from 'node:assert/strict';
import { test } from 'node:test';
import { memoryKind } from '../src/index.ts';
import { recordOf, startWithGroups } from './support/placement.ts';
import { TestHosts } from './support/test-hosts.ts';

test('a hibernating group keeps its state but not a large log, and a replica that was away catches up', async () => {
  const document = memoryKind({
    initialState: () => ({ text: '' }),
    apply: (state, text: string) => void Object.assign(state, { text }),
  });
  const hosts = await TestHosts.start({ kinds: { document }, hibernateAfterMs: 500 });
  const group = (id: number) => hosts.host(id).group('document', 'a');
  await hosts.run(group(1).propose(''));
  hosts.crash(3);
  for (const letter of 'abcdefgh') {
    await hosts.run(group(1).propose(letter.repeat(10_000)));
  }
  await hosts.until(() => hosts.awakeCount === 0, 'hibernation');
  for (const { parts } of hosts.running) {
    const [id = 0] = parts.log.groups();
    assert.ok((parts.log.summary(id)?.bytes ?? Number.NaN) < 11_000);
  }
  await hosts.restart(3);
  assert.equal(await hosts.run(group(3).read(({ text }) => text[0])), 'h');
});

test('a host warns while a copy of its largest replica would not fit on the disk', async (t) => {
  const hosts = await startWithGroups(2, { config: { minFreeDiskBytes: 1000 } });
  let freeBytes = 20_000;
  t.mock.getter(hosts.machine(1).catalogueDisk.conditions, 'freeBytes', () => freeBytes);
  const warns = async (): Promise<boolean> => {
    await hosts.run(hosts.host(1).status());
    // The next status measures again after ten seconds.
    await hosts.advance(10_000);
    return hosts
      .host(1)
      .node.health()
      .reasons.some(({ code }) => code === 'NO_SPACE_FOR_COPY');
  };
  assert.equal(await warns(), false);
  await hosts.run(hosts.host(1).group('list', '0').propose('x'.repeat(10_000)));
  assert.equal(await warns(), true);
  freeBytes = 100_000;
  assert.equal(await warns(), false);
});

for (const role of ['leader', 'follower']) {
  test(`the groups of the catalogue's ${role} take writes while it is low on space, and none once it is nearly full`, async (t) => {
    const hosts = await startWithGroups(2, { config: { minFreeDiskBytes: 1000 } });
    const full = hosts.running.find(({ node }) => node.isLeader() === (role === 'leader'))?.id ?? 0;
    const other = (full % 3) + 1;
    let freeBytes = 1000;
    t.mock.getter(hosts.machine(full).catalogueDisk.conditions, 'freeBytes', () => freeBytes);
    const write = (key: string) => hosts.run(hosts.host(other).group('list', key).propose('x'));
    const setFree = (bytes: number): Promise<void> => {
      freeBytes = bytes;
      return hosts.advance(5000);
    };
    await setFree(600);
    assert.equal(await write('0'), 2);
    assert.equal((await hosts.run(hosts.host(other).status())).health, 'degraded');
    await setFree(400);
    await assert.rejects(write('0'), { code: 'NO_SPACE', nodes: [full] });
    await assert.rejects(write('new'), { code: 'NO_SPACE' });
    assert.throws(() => recordOf(hosts, 'new'));
    assert.deepEqual(await hosts.run(hosts.host(full).group('list', '0').query(null)), ['0', 'x']);
    assert.equal(await hosts.run(hosts.host(other).delete('list', '1')), true);
    await setFree(600);
    assert.equal(await write('0'), 3);
    await setFree(400);
    hosts.crash(full);
    await hosts.advance(15_000);
    assert.equal(await write('0'), 4);
    assert.equal(await write('new'), 1);
  });
}
