/** A group never gets the data of another that has, or had, the same ID. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { NodeId } from 'zlayer-consensus';
import { replicaIdOf } from '../src/catalogue/catalogue-state.ts';
import { nameHashOf } from '../src/catalogue/names.ts';
import { restoreGroups } from '../src/client/restore-groups.ts';
import { groupClusterId, nameHashIn } from '../src/log/name-hash.ts';
import { REPLICA_PROGRESS } from '../src/replicas/progress.ts';
import { Replicas } from '../src/replicas/replicas.ts';
import { REPLICA_POSITIONS } from '../src/upkeep/repair.ts';
import { list } from './support/kinds.ts';
import { copyVolumes, savedReplicas, startAll, stopAll, storeAsVersion6 } from './support/reverts.ts';
import { TestHosts } from './support/test-hosts.ts';

type Hosts = TestHosts<{ list: typeof list }>;

const LIMIT = { timeoutMs: 5000 };
const hashOf = (key: string): number => nameHashOf({ kind: 'list', key });
const keysOf = (name: string, length: number): string[] => Array.from({ length }, (_, index) => `${name}${index}`);

function start(): Promise<Hosts> {
  return TestHosts.start({ kinds: { list }, hibernateAfterMs: 500 });
}

function recordOf(hosts: Hosts, id: NodeId, key: string) {
  return hosts.host(id).parts.catalogue.find({ kind: 'list', key }) ?? assert.fail(`host ${id} lacks ${key}`);
}

/** Writes to each group its own key. */
async function fill(hosts: Hosts, id: NodeId, keys: readonly string[]): Promise<void> {
  for (const key of keys) {
    await hosts.run(hosts.host(id).group('list', key).propose(key));
  }
  await hosts.until(() => hosts.awakeCount === 0, 'hibernation');
}

/** Host 3 is down, and stores `alice`, in the formats of `version`, under the ID that hosts 1 and 2 have given to `bob`. */
async function withTwoHistories(version = 7) {
  const hosts = await start();
  await stopAll(hosts);
  const copies = hosts.ids.map((id) => copyVolumes(hosts, id));
  await startAll(hosts, hosts.ids);
  if (version === 6) {
    storeAsVersion6(hosts);
  }
  await fill(hosts, 3, keysOf('alice', 6));
  const first = [...hosts.host(3).parts.catalogue.state.groups.values()];
  await stopAll(hosts);
  for (const { revertCatalogue, revertGroups } of copies.slice(0, 2)) {
    revertCatalogue();
    revertGroups();
  }
  await startAll(hosts, [1, 2]);
  await fill(hosts, 1, keysOf('bob', 20));
  const { groups } = hosts.host(1).parts.catalogue.state;
  const { id, key: alice } = first.find((record) => groups.has(record.id)) ?? assert.fail('no ID was reused');
  const bob = groups.get(id)?.key ?? '';
  return { hosts, id, alice, bob, firstIds: first.map((record) => record.id), revert: copies[2]?.revertCatalogue };
}

test('the name hash and its stored form never change', () => {
  assert.equal(groupClusterId(7, nameHashOf({ kind: 'cart', key: 'alice' })), 'group-7/ce8dda862e900');
  assert.deepEqual(['group-7', 'group-7/00000000000ff', null].map(nameHashIn), [undefined, 255, undefined]);
});

test('replicas that were stored at version 6 adopt their hash without waking', async () => {
  const hosts = await start();
  storeAsVersion6(hosts);
  await fill(hosts, 1, ['a']);
  const { id } = recordOf(hosts, 1, 'a');
  const stored = () => hosts.running.map(({ parts }) => parts.log.summary(id)?.nameHash);
  assert.deepEqual(stored(), [undefined, undefined, undefined]);
  await stopAll(hosts);
  await startAll(hosts, hosts.ids);
  await hosts.until(() => hosts.awakeCount > 0 || stored().every((hash) => hash === hashOf('a')), 'the hashes');
  assert.equal(hosts.awakeCount, 0);
  await stopAll(hosts);
  await startAll(hosts, hosts.ids);
  assert.deepEqual(stored(), [hashOf('a'), hashOf('a'), hashOf('a')]);
  assert.deepEqual(await hosts.run(hosts.host(2).group('list', 'a').query(null)), ['a']);
});

test('a host neither runs nor describes a replica for a caller that means another name, or names none', async () => {
  const hosts = await start();
  await fill(hosts, 1, ['a']);
  const record = recordOf(hosts, 1, 'a');
  const own = replicaIdOf(record, { generation: record.id });
  const [other, unnamed] = [hashOf('b'), undefined].map((nameHash) => ({ ...own, nameHash }));
  assert.ok(other !== undefined && unnamed !== undefined);
  const { replicas } = hosts.host(1).parts;
  const { network } = replicas;
  const positions = await hosts.run(network.callHost(2, REPLICA_POSITIONS, [own, other], LIMIT));
  const queries = [own, other].map((id) => ({ ...id, known: null }));
  const progress = await hosts.run(network.callHost(2, REPLICA_PROGRESS, queries, LIMIT));
  assert.deepEqual(
    [positions.map(Boolean), progress.map(({ isReliable }) => isReliable)],
    [
      [true, false],
      [true, false],
    ],
  );
  for (const id of [other, unnamed]) {
    await assert.rejects(hosts.run(replicas.call(2, id, null, LIMIT)), { code: 'NOT_LEADER' });
  }
  await assert.rejects(hosts.run(network.callHost(2, REPLICA_POSITIONS, [unnamed], LIMIT)), /without the hash/);
  assert.equal(hosts.awakeCount, 0);
});

test('a host whose catalogue has another name for an ID cannot delete that group', async () => {
  const hosts = await start();
  await fill(hosts, 1, ['a']);
  const record = recordOf(hosts, 1, 'a');
  const { state } = hosts.host(3).parts.catalogue;
  state.groups.set(record.id, { ...record, key: 'b' });
  state.ids.set('list/b', record.id);
  await hosts.run(hosts.host(3).delete('list', 'b', { force: true }));
  assert.deepEqual(await hosts.run(hosts.host(1).group('list', 'a').query(null)), ['a']);
});

test('a host whose catalogue is fenced serves no calls, until its catalogue is replaced', async () => {
  const hosts = await start();
  await fill(hosts, 1, ['a']);
  const { catalogue, node } = hosts.host(3).parts;
  const record = recordOf(hosts, 3, 'a');
  const local = hosts.host(3).localReplica({ ...record, generation: record.id, directory: undefined });
  catalogue.state.founderCount += 1;
  await hosts.run(Promise.all(hosts.running.map(({ parts }) => parts.node.raft.runtime.checksum(true))));
  await hosts.until(() => catalogue.isFenced, 'the fence');
  const refusal = { code: 'NOT_LEADER', message: /host 3 serves no calls.*replace-state/ };
  const group = hosts.host(3).group('list', 'a');
  await assert.rejects(hosts.run(group.propose('x')), refusal);
  await assert.rejects(hosts.run(group.query(null, { consistency: 'stale' })), refusal);
  assert.throws(() => local.assertPresent(), refusal);
  const { client } = hosts.connect([3, 1]);
  assert.equal(await hosts.run(client.group('list', 'a').propose('b')), 2);
  await hosts.run(hosts.host(1).node.replaceState({ from: 1, to: [node.nodeId] }));
  await hosts.until(() => !catalogue.isFenced, 'the end of the fence');
  assert.deepEqual(await hosts.run(group.query(null)), ['a', 'b']);
});

test('a replica from a history at version 6 does not adopt the hash of a group that was created at version 7', async () => {
  const hosts = await start();
  await stopAll(hosts);
  const early = hosts.ids.map((id) => copyVolumes(hosts, id));
  await startAll(hosts, hosts.ids);
  storeAsVersion6(hosts);
  await fill(hosts, 3, keysOf('bob', 12));
  const bobIds = [...hosts.host(3).parts.log.groups()];
  await stopAll(hosts);
  const withBob = copyVolumes(hosts, 3);
  for (const { revertCatalogue, revertGroups } of early) {
    revertCatalogue();
    revertGroups();
  }
  await startAll(hosts, hosts.ids);
  await fill(hosts, 1, keysOf('alice', 20));
  const { groups } = hosts.host(1).parts.catalogue.state;
  const { id, key } = bobIds.flatMap((each) => groups.get(each) ?? [])[0] ?? assert.fail('no ID was reused');
  await hosts.stop(3);
  withBob.revertGroups();
  await startAll(hosts, [3]);
  await hosts.until(() => hosts.host(3).parts.log.summary(id)?.nameHash === hashOf(key), 'a replica of the group');
  assert.ok((await savedReplicas(hosts, 3)).has(id));
  assert.deepEqual(await hosts.run(hosts.host(3).group('list', key).query(null)), [key]);
});

test('a foreign replica is checked again when its turn comes, so its replacement is not set aside', async (t) => {
  const { hosts, id, bob, revert } = await withTwoHistories();
  const setAside = t.mock.method(Replicas.prototype, 'setAside');
  revert?.();
  await startAll(hosts, [3]);
  const { log, replicas } = hosts.host(3).parts;
  await hosts.until(() => log.summary(id)?.nameHash === hashOf(bob), 'the new replica');
  const [, isDue] = setAside.mock.calls.find((call) => call.arguments[0] === id)?.arguments ?? assert.fail();
  await hosts.run(replicas.setAside(id, isDue));
  assert.equal(log.summary(id)?.nameHash, hashOf(bob));
});

for (const version of [6, 7]) {
  test(`after a revert, old replicas of version ${version} are saved and replaced, and can be restored`, async () => {
    const { hosts, id, alice, bob, firstIds, revert } = await withTwoHistories(version);
    revert?.();
    await startAll(hosts, [3]);
    const read = (key: string) => hosts.run(hosts.host(3).group('list', key).query(null, { consistency: 'stale' }));
    assert.deepEqual(await read(bob), [bob]);
    const { log, catalogue } = hosts.host(3).parts;
    const isReplaced = (): boolean => log.summary(id)?.nameHash === hashOf(bob) && !catalogue.state.moves.has(id);
    await hosts.until(isReplaced, 'the new replica');
    assert.ok(Number(log.summary(id)?.instanceId) > id);
    assert.deepEqual(await read(bob), [bob]);

    const saved = await savedReplicas(hosts, 3);
    assert.deepEqual(new Set(saved.keys()), new Set(firstIds));
    const deps = hosts.connectForBackups(hosts.ids, hosts.machine(3).groupsDisk);
    const restore = (options: object) => hosts.run(restoreGroups(deps, { directory: saved.get(id) ?? '', ...options }));
    // Without a hash, any single name may be the right one.
    const wrongNames = version === 6 ? [] : [{ kind: 'list', key: bob, replace: true }];
    for (const options of [{}, ...wrongNames]) {
      await assert.rejects(restore(options), { code: 'NO_GROUP', message: /give the kind and the key/ });
    }
    await restore({ kind: 'list', key: alice });
    assert.deepEqual(await hosts.run(hosts.host(1).group('list', alice).query(null)), [alice]);
  });
}
