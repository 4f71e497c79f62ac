import assert from 'node:assert/strict';
import { mock, test } from 'node:test';
import { CorruptionError, type NodeId } from 'zlayer-consensus';
import { corruptTail } from '../../testing/test/support/disk-damage.ts';
import type { GroupRecord } from '../src/catalogue/catalogue-state.ts';
import { list } from './support/kinds.ts';
import { assertIntact, catalogueOf, type ListHosts, recordOf, settle, startWithGroups } from './support/placement.ts';

function termsOf(hosts: ListHosts, id: NodeId): (number | undefined)[] {
  return [...catalogueOf(hosts).groups.keys()].map((group) => hosts.host(id).parts.log.summary(group)?.term);
}

/** Waits until all replicas of each group hibernate with the same log, and the hosts know it. */
async function whenRepaired(hosts: ListHosts): Promise<void> {
  const isEqual = (group: number): boolean =>
    new Set(hosts.running.map(({ parts }) => JSON.stringify(parts.log.summary(group)?.lastLogId))).size === 1;
  const isRepaired = (): boolean =>
    hosts.awakeCount === 0 &&
    hosts.running.every(({ parts }) => parts.repair.unrepaired().length === 0 && !parts.log.mayHaveLostWrites) &&
    [...catalogueOf(hosts).groups.keys()].every(isEqual);
  await hosts.until(isRepaired, 'the repair');
}

/** Completes the comparisons that follow a hibernation. */
async function whenCompared(hosts: ListHosts): Promise<void> {
  await hosts.until(
    () => hosts.running.every(({ parts }) => ![...parts.log.groups()].some((group) => parts.replicas.isActive(group))),
    'all replicas to stop',
  );
  await hosts.run(Promise.all(hosts.running.map(({ parts }) => parts.repair.run())));
}

/** Writes to a group through host 1, and waits until it hibernates. */
async function write(hosts: ListHosts, key: string, item: string): Promise<void> {
  await hosts.run(hosts.host(1).group('list', key).propose(item));
  await hosts.until(() => hosts.awakeCount === 0, 'hibernation');
}

async function restartWithTornJournal(hosts: ListHosts, id: NodeId): Promise<void> {
  hosts.crash(id);
  assert.ok(corruptTail(hosts.machine(id).groupsDisk, 'flip', '/groups/journal'));
  await hosts.restart(id);
  assert.ok(hosts.host(id).parts.log.mayHaveLostWrites);
}

/** Overwrites the first byte of a text in the archive of a running host. */
async function corruptArchive(hosts: ListHosts, id: NodeId, text: string): Promise<void> {
  const { groupsDisk, running } = hosts.machine(id);
  assert.ok(running);
  const fileSystem = groupsDisk.fileSystemOf(running.process);
  for (const name of await fileSystem.list('/groups/archive')) {
    const reader = await fileSystem.openForReading(`/groups/archive/${name}`);
    const offset = Buffer.from(await reader.read(0, await reader.sizeBytes())).lastIndexOf(text);
    await reader.close();
    if (offset >= 0) {
      const writer = await fileSystem.openForWriting(`/groups/archive/${name}`);
      await writer.write(offset, Buffer.from('?'));
      await writer.close();
      return;
    }
  }
  assert.fail('the archive does not contain the text');
}

test('a host that returns gets the writes and the groups that it has missed, and no other group wakes', async () => {
  const hosts = await startWithGroups(5);
  await whenCompared(hosts);
  const [, ...terms] = termsOf(hosts, 3);
  hosts.crash(3);
  await hosts.advance(5000);
  await write(hosts, '0', 'missed');
  await write(hosts, 'new', 'new');
  await hosts.advance(20_000);
  assert.deepEqual(hosts.host(1).parts.repair.unrepaired(), [recordOf(hosts, '0').id, recordOf(hosts, 'new').id]);
  await hosts.restart(3);
  await whenRepaired(hosts);
  assert.deepEqual(termsOf(hosts, 3).slice(1, -1), terms);
  assert.deepEqual(await hosts.run(hosts.host(3).group('list', '0').query(null, { consistency: 'stale' })), [
    '0',
    'missed',
  ]);
});

test('a replica that was cut off is repaired without any restart', async () => {
  const hosts = await startWithGroups(1);
  await whenRepaired(hosts);
  const heal = hosts.isolate(3);
  await write(hosts, '0', 'missed');
  heal();
  await whenRepaired(hosts);
});

test('a replica is repaired after all hosts have restarted, also while another one stays down', async () => {
  const hosts = await startWithGroups(1);
  const { id } = recordOf(hosts, '0');
  hosts.crash(3);
  await write(hosts, '0', 'missed');
  const lastIndex = hosts.host(1).parts.log.summary(id)?.lastLogId.index ?? Infinity;
  hosts.crash(1);
  hosts.crash(2);
  await hosts.restart(2);
  const { log } = (await hosts.restart(3)).parts;
  await hosts.until(() => (log.summary(id)?.lastLogId.index ?? 0) >= lastIndex, 'the repair');
});

test('a replica whose host lacks its kind causes no repeated wakes, and is repaired once the host has the kind again', async () => {
  const hosts = await startWithGroups(1);
  hosts.crash(3);
  await write(hosts, '0', 'missed');
  await hosts.restart(3, { kinds: { other: list } });
  // The others may wake the group once before the catalogue shows them the new kinds.
  await hosts.until(() => catalogueOf(hosts).hosts.get(3)?.kinds.join() === 'other', 'the registration');
  await whenCompared(hosts);
  await hosts.until(() => hosts.awakeCount === 0, 'hibernation');
  const terms = termsOf(hosts, 1);
  await hosts.advance(30_000);
  assert.deepEqual(termsOf(hosts, 1), terms);
  assert.equal(hosts.host(3).parts.repair.unrepaired().length, 1);
  hosts.crash(3);
  await hosts.restart(3);
  await whenRepaired(hosts);
});

test('the mark for possibly lost writes is cleared without waking the groups that have lost nothing', async () => {
  const hosts = await startWithGroups(5);
  await hosts.advance(5000);
  const terms = termsOf(hosts, 1);
  await restartWithTornJournal(hosts, 3);
  const { log } = hosts.host(3).parts;
  const suspects = (): number[] => [...log.groups()].filter((group) => log.isSuspect(group));
  assert.equal(suspects().length, 5);
  await whenRepaired(hosts);
  assert.deepEqual(suspects(), []);
  assert.deepEqual(termsOf(hosts, 3), terms);
  hosts.crash(1);
  await assertIntact(hosts);
});

test('a suspect replica stays suspect until all other replicas have responded, even if it has no record', async () => {
  const hosts = await startWithGroups(1);
  const { catalogue } = hosts.host(1).parts;
  await hosts.run(catalogue.create({ kind: 'list', key: 'never woken' }, catalogue.newDeadline()));
  await hosts.advance(5000);
  hosts.crash(2);
  await restartWithTornJournal(hosts, 3);
  await hosts.advance(30_000);
  const { log } = hosts.host(3).parts;
  assert.ok(log.isSuspect(recordOf(hosts, '0').id));
  assert.ok(log.isSuspect(recordOf(hosts, 'never woken').id));
  await hosts.restart(2);
  await whenRepaired(hosts);
});

test('a suspect replica that differs from the others is refilled, and not confirmed', async () => {
  const hosts = await startWithGroups(1);
  const { id } = recordOf(hosts, '0');
  await hosts.advance(5000);
  const heal = hosts.isolate(3);
  await write(hosts, '0', 'missed');
  await restartWithTornJournal(hosts, 3);
  const { log } = hosts.host(3).parts;
  heal();
  await hosts.until(() => log.summary(id)?.hasLossMark === true, 'the loss mark of the group');
  await whenRepaired(hosts);
  assert.equal(log.summary(id)?.hasLossMark, false);
});

test('the scrub finds a corrupt replica of a hibernating group, which is then replaced', async () => {
  const hosts = await startWithGroups(2, { scrubIntervalMs: 20_000 });
  await write(hosts, '0', 'a long and unique text');
  await hosts.advance(5000);
  const terms = termsOf(hosts, 1);
  await hosts.run(corruptArchive(hosts, 3, 'a long and unique text'));
  await settle(
    hosts,
    ({ id, key, replicas }) => key !== '0' || replicas.some(({ host, generation }) => host === 3 && generation > id),
  );
  assert.match(hosts.logLines.join('\n'), /host 3: the replica of group list\/"0" is corrupt/);
  assert.deepEqual(
    hosts.running.map(({ parts }) => parts.node.raft.runtime.registry.counts.get('scrub.failed')),
    [0, 0, 1],
  );
  assert.equal(termsOf(hosts, 1)[1], terms[1]);
  hosts.crash(1);
  assert.deepEqual(await hosts.run(hosts.host(3).group('list', '0').query(null)), ['0', 'a long and unique text']);
});

test('a host stops reporting a group as unrepaired once its corrupt replica has moved to another host', async () => {
  const hosts = await startWithGroups(1, { hostCount: 4 });
  await write(hosts, '0', 'a long and unique text');
  await hosts.advance(5000);
  const { id: group, replicas } = recordOf(hosts, '0');
  const { host: damaged } = replicas[0] ?? assert.fail();
  const { log, repair } = hosts.host(damaged).parts;
  await hosts.run(corruptArchive(hosts, damaged, 'a long and unique text'));
  assert.equal(await hosts.run(log.scrub(group)), false);
  // As after a start, the first comparison finds the corruption.
  repair.restart();
  await hosts.run(repair.run());
  // A message from the group would cause a failed start, and with it another comparison.
  const reconnect = hosts.isolate(damaged);
  const hasMoved = (): boolean => recordOf(hosts, '0').replicas.every(({ host }) => host !== damaged);
  await hosts.until(() => hasMoved() && hosts.awakeCount === 0, 'the move');
  reconnect();
  await settle(hosts, hasMoved);
  await whenCompared(hosts);
  assert.deepEqual(repair.unrepaired(), []);
});

test('a replica whose state machine finds corruption when it wakes is replaced', async () => {
  const hosts = await startWithGroups(1);
  const isReplaced = ({ id, replicas }: GroupRecord): boolean => replicas.some(({ generation }) => generation > id);
  const damaged: typeof list = {
    instantiate(host, replica) {
      if (!isReplaced(recordOf(hosts, '0'))) {
        throw new CorruptionError('its file is corrupt');
      }
      return list.instantiate(host, replica);
    },
  };
  hosts.crash(3);
  await hosts.restart(3, { kinds: { list: damaged } });
  await hosts.run(hosts.host(1).group('list', '0').propose('x'));
  await settle(hosts, (record) => isReplaced(record) && record.replicas.length === 3);
  hosts.crash(1);
  await assertIntact(hosts);
});

test('a host logs why it cannot compare its replicas with those of another', async () => {
  const hosts = await startWithGroups(1);
  hosts.host(3).parts.repair.positionOf = () => assert.fail('a bug');
  await write(hosts, '0', 'x');
  const isLogged = (): boolean => /replica-positions to host 3 failed.*a bug/.test(hosts.logLines.join('\n'));
  await hosts.until(isLogged, 'the warning');
});

test('a replica that has failed to start once is started again without a call', async () => {
  const hosts = await startWithGroups(1);
  await whenCompared(hosts);
  const { replicas } = hosts.host(3).parts;
  mock.method(list, 'instantiate', () => assert.fail('too many open files'), { times: 1 });
  await hosts.run(hosts.host(3).group('list', '0').query(null, { consistency: 'stale' }));
  assert.equal(replicas.failures.size, 1);
  await hosts.until(() => replicas.failures.size === 0, 'the next start');
});
