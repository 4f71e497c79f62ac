/** Rolling upgrades of the application's request version. */
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { MemStateMachine } from '../../src/adapters/storage/memory/index.ts';
import type { RequestVersions } from '../../src/base/ports/state-machine.ts';
import type { NodeId } from '../../src/core/ids.ts';
import { addressOf, type Cluster, type KvRequest, type KvResponse, startCluster } from '../support/cluster.ts';
import { virtualPorts } from '../support/fake-ports.ts';

/** From version 2 on, each number is counted twice. */
class Releases {
  readonly versions = new Map<NodeId, RequestVersions>();
  /** For each node, the version at each index that the current process applied. */
  readonly applied = new Map<NodeId, Map<number, number>>();
  readonly states = new Map<NodeId, MemStateMachine<Map<string, unknown>, KvRequest, KvResponse>>();

  async start(t: TestContext, spares: readonly NodeId[] = []): Promise<Cluster> {
    return await startCluster(t, {
      ids: [1, 2, 3],
      spares,
      adapt: (parts, id) => ({ ...parts, stateMachine: this.#machine(t, id) }),
    });
  }

  #machine(t: TestContext, id: NodeId): MemStateMachine<Map<string, unknown>, KvRequest, KvResponse> {
    const applied = new Map<number, number>();
    const { clock, timers } = virtualPorts(t);
    const machine = new MemStateMachine<Map<string, unknown>, KvRequest, KvResponse>({
      clock,
      timers,
      initialState: () => new Map(),
      versions: this.versions.get(id),
      apply: (state, { key, value }, { version, logId }) => {
        applied.set(logId.index, version);
        state.set(key, version >= 2 ? 2 * Number(value) : value);
        return version;
      },
    });
    this.applied.set(id, applied);
    this.states.set(id, machine);
    return machine;
  }

  async update(cluster: Cluster, id: NodeId, versions: RequestVersions): Promise<void> {
    this.versions.set(id, versions);
    const node = await cluster.restart(id);
    await node.ensureLinearizable();
  }
}

test('activates a new version at the same entry on all nodes, once all of them support it', async (t) => {
  const releases = new Releases();
  const cluster = await releases.start(t, [4]);
  for (const id of [1, 2, 3]) {
    assert.equal(await cluster.node(id).propose({ key: 'a', value: id }), 1);
    await releases.update(cluster, id, { min: 1, max: 2 });
  }
  await Promise.all(
    [1, 2, 3].map((id) => {
      const node = cluster.node(id);
      return node.wait().metrics(() => node.requestVersion() === 2, 'version 2');
    }),
  );
  assert.equal(await cluster.node(1).propose({ key: 'b', value: 5 }), 2);
  await cluster.applied(cluster.node(1).metrics().lastApplied.index, [1, 2, 3]);
  const [first, second, third] = [1, 2, 3].map((id) => releases.applied.get(id));
  assert.deepEqual([second, third], [first, first]);
  assert.deepEqual(
    [1, 2, 3].map((id) => [...(releases.states.get(id)?.state ?? [])]),
    [1, 2, 3].map(() => [
      ['a', 3],
      ['b', 10],
    ]),
  );

  const leader = await cluster.leader([1, 2, 3]);
  await assert.rejects(leader.addLearner(4, addressOf(4)), { code: 'PEER_REFUSED', reason: 'version' });
  const follower = [1, 2, 3].find((id) => id !== leader.nodeId) ?? 0;
  await cluster.stop(follower);
  releases.versions.set(follower, { min: 1, max: 1 });
  await assert.rejects(cluster.startNode(follower), /up to 1; start a release that supports version 2/);
  releases.versions.set(follower, { min: 2, max: 2 });
  await assert.rejects(
    cluster.startNode(follower),
    /has requests of version 1, but this release supports only 2 and later/,
  );

  // With a snapshot after the last version 1 request, that release no longer needs version 1.
  releases.versions.set(follower, { min: 1, max: 2 });
  const node = await cluster.startNode(follower);
  await node.raft.trigger().snapshot();
  await releases.update(cluster, follower, { min: 2, max: 2 });
  assert.equal(await cluster.node(follower).propose({ key: 'c', value: 1 }), 2);
});

test('is not ready with a release that has dropped the active version, so that a rolling update stops', async (t) => {
  const releases = new Releases();
  const cluster = await releases.start(t);
  await releases.update(cluster, 3, { min: 2, max: 2 });
  const { ready, reasons } = cluster.node(3).health();
  assert.equal(ready, false);
  assert.match(reasons.find(({ code }) => code === 'STARTING')?.message ?? '', /version 1 is active, .* only 2 and/);

  await releases.update(cluster, 3, { min: 1, max: 2 });
  assert.equal(await cluster.node(3).propose({ key: 'a', value: 1 }), 1);
  assert.equal(cluster.node(3).health().ready, true);
});

test('starts a new cluster at its own version if the release does not support version 1', async (t) => {
  const releases = new Releases();
  for (const id of [1, 2, 3]) {
    releases.versions.set(id, { min: 2, max: 3 });
  }
  const cluster = await releases.start(t);
  const node = cluster.node(1);
  await node.wait().metrics(() => node.requestVersion() === 3, 'version 3');
  assert.equal(await node.propose({ key: 'a', value: 1 }), 3);
  assert.equal(node.health().ready, true);
});
