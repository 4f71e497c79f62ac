import assert from 'node:assert/strict';
import { cp, rm } from 'node:fs/promises';
import { describe, type TestContext, test } from 'node:test';
import { freeAddresses } from '../../../../test/support/free-addresses.ts';
import { temporaryDirectory } from '../../../../test/support/temporary-directory.ts';
import { until } from '../../../../test/support/until.ts';
import { UnauthenticatedError } from '../../src/base/errors.ts';
import { ConsensusClient } from '../../src/client/index.ts';
import { sendNotice } from '../../src/cluster/cluster-notice.ts';
import type { NodeId } from '../../src/core/ids.ts';
import { msgpackCodec } from '../../src/data/msgpack-codec.ts';
import { createNode, startNode } from '../../src/index.ts';
import { handleOf } from '../../src/node/handles/node-handle.ts';
import { backUpNode } from '../../src/offline/node-backup.ts';
import { recoverQuorum } from '../../src/offline/recover-quorum.ts';
import { type RestoreOptions, restoreBackup } from '../../src/offline/restore.ts';
import { addressOf, SILENT } from '../support/cluster.ts';
import { override } from '../support/override.ts';
import { compact, type KvNode, type Put, Workspace, write } from './durable-cluster.ts';

const PEERS = [1, 2, 3].map(addressOf);
const PUT: Put = { key: 'later', value: 1 };
/** For the nodes that restart, and so wait for an election. */
const config = { heartbeatIntervalMs: 50, electionTimeoutMinMs: 500, electionTimeoutMaxMs: 1000, leaseReads: true };
const SUPERSEDED = {
  code: 'PEER_REFUSED',
  reason: 'superseded',
  message: /^nothing was applied.*To keep this cluster/,
};
const STILL_RUNS = /still runs: .*remove node 3 from it, empty this data directory/;

const isSuperseded = (node: KvNode): boolean => node.health().reasons.some(({ code }) => code === 'SUPERSEDED');
const stopOf = (node: KvNode): Promise<string> =>
  until(() => node.signal.aborted).then(() => String(node.signal.reason.cause));

/** A cluster of three with one write, and its backup. */
class Site {
  readonly workspace: Workspace;

  private constructor(workspace: Workspace) {
    this.workspace = workspace;
  }

  static async prepare(t: TestContext): Promise<Site> {
    const workspace = await Workspace.prepare(t);
    const [{ node }] = await workspace.three();
    await write(node, 1);
    await workspace.applied(node.metrics().lastLogIndex);
    await backUpNode(node, { file: workspace.at('backup') });
    return new Site(workspace);
  }

  node(id: NodeId): KvNode {
    return this.workspace.member(id).node;
  }

  async stop(...ids: readonly NodeId[]): Promise<void> {
    await Promise.all(ids.map((id) => this.workspace.stop(id)));
  }

  erase(id: NodeId): Promise<void> {
    return rm(this.workspace.directory(id), { recursive: true, force: true });
  }

  async restore(nodeId: NodeId, options: Pick<RestoreOptions, 'clusterName' | 'effects' | 'bumpIndex'> = {}) {
    const { workspace } = this;
    await this.erase(nodeId);
    const target = { directory: workspace.directory(nodeId), nodeId, address: addressOf(nodeId) };
    await restoreBackup({ file: workspace.at('backup'), ...target, ...options });
  }

  async open(id: NodeId): Promise<KvNode> {
    return (await this.workspace.start(id, { config })).node;
  }

  async start(id: NodeId, peers: readonly string[] = PEERS): Promise<KvNode> {
    const node = await this.open(id);
    await node.bootstrapIfNeeded({ peers });
    return node;
  }

  async addAsNew(leader: KvNode, id: NodeId): Promise<KvNode> {
    await this.stop(id);
    await this.erase(id);
    const node = await this.open(id);
    await leader.addVoter(id, addressOf(id));
    return node;
  }

  /** Recovers node 3 and writes to it while the others are down. Then starts them again. */
  async supersede(): Promise<void> {
    await this.stop(1, 2, 3);
    await recoverQuorum({ directory: this.workspace.directory(3), nodeId: 3 });
    await write(await this.start(3), 2);
    await Promise.all([1, 2].map((id) => this.start(id)));
    const isMarked = (id: NodeId): boolean =>
      handleOf(this.node(id)).status.membership.membership.nodes.get(3)?.metadata !== null;
    await until(() => [1, 2].every(isMarked));
  }

  client(t: TestContext, endpoints: readonly string[]): ConsensusClient<Put, number> {
    const network = this.workspace.hub.network('client:1');
    const client = new ConsensusClient<Put, number>({ endpoints, network, codec: msgpackCodec(), clusterName: 'test' });
    t.after(() => client.close());
    return client;
  }
}

describe('a restore on several nodes', () => {
  test('stops each node that starts later, which can then be added as new', async (t) => {
    const site = await Site.prepare(t);
    await site.stop(1, 2, 3);
    await site.restore(1);
    await site.restore(2);
    const second = await site.start(2);
    const message = /two clusters 'test'.*empty the data directory of node 1, and add it there as new/;
    await assert.rejects(site.start(1), { code: 'IDENTITY', message });
    await assert.rejects(site.node(1).propose(PUT), { code: 'FATAL' });
    await second.propose(PUT);
    const added = await site.addAsNew(second, 1);
    assert.equal(await added.read((state) => Object(state).get('later')), 1);
  });

  test('leaves one of the nodes that start together, and appends no write before the probe has ended', async (t) => {
    const site = await Site.prepare(t);
    await site.stop(1, 2, 3);
    await Promise.all([1, 2, 3].map((id) => site.restore(id)));
    const nodes = await Promise.all([1, 2, 3].map((id) => site.open(id)));
    await Promise.all(nodes.map((node) => node.wait().state('leader')));
    const starts = nodes.map((node) => node.bootstrapIfNeeded({ peers: PEERS }).catch(({ code }) => code));
    const writes = nodes.map((node) => node.propose(PUT).then(Boolean, ({ code }) => code));
    assert.deepEqual(await Promise.all(starts), [false, 'IDENTITY', 'IDENTITY']);
    assert.deepEqual(await Promise.all(writes), [true, 'FATAL', 'FATAL']);
  });

  test('never stops a node that has a write, also after a restart and a compaction', async (t) => {
    const site = await Site.prepare(t);
    await site.stop(1, 2, 3);
    await site.restore(1, { bumpIndex: 0 });
    await site.restore(2);
    site.workspace.isolate(2);
    // Neither probe reaches anybody.
    await write(await site.start(1), 1);
    await write(await site.start(2), 1);
    site.workspace.heal();
    for (const id of [1, 2, 1, 2]) {
      await site.stop(id);
      const node = await site.start(id);
      await node.propose(PUT);
      await compact(node);
    }
  });

  test('stops a node without a write after a restart, or when it finds the other cluster later', async (t) => {
    const site = await Site.prepare(t);
    await site.stop(1, 2, 3);
    await site.restore(1);
    await site.restore(2);
    await write(await site.start(1), 1);
    site.workspace.isolate(2);
    const second = await site.start(2);
    await second.read(() => null);
    site.workspace.heal();
    assert.match(await stopOf(second), /IdentityError: there are two clusters/);
    await site.stop(2);
    await assert.rejects(site.start(2), { code: 'IDENTITY' });
  });

  test('fails startNode, with `join` too, and createNode serves nothing meanwhile', async (t) => {
    const site = await Site.prepare(t);
    const peers = await freeAddresses(2);
    const restored = async (id: NodeId) => {
      const [directory, address = ''] = [temporaryDirectory(), peers[id - 1]];
      await restoreBackup({ file: site.workspace.at('backup'), directory, nodeId: id, address });
      const app = { initialState: () => new Map<string, number>(), apply: (_state: unknown, _request: Put) => 1 };
      return { id, address, peers, directory, config: { clusterName: 'test' }, logger: SILENT, ...app };
    };
    const first = await startNode(await restored(1));
    t.after(() => first.shutdown());
    await first.propose(PUT);
    const options = await restored(2);
    await assert.rejects(startNode({ ...options, join: true }), { code: 'IDENTITY' });
    const { exitCode } = process;
    t.after(() => void Object.assign(process, { exitCode }));
    const second = await createNode(options);
    await Promise.all([
      assert.rejects(second.propose(PUT), { code: 'FATAL' }),
      assert.rejects(second.read(Boolean), { code: 'FATAL' }),
      assert.rejects(second.ready, { code: 'IDENTITY' }),
    ]);
  });
});

describe('a restore on one member of a healthy cluster', () => {
  test('stops that member, which can then be replaced', async (t) => {
    const site = await Site.prepare(t);
    await site.stop(3);
    await site.restore(3);
    site.workspace.cut(1, 3);
    site.workspace.cut(2, 3);
    const node = await site.open(3);
    site.workspace.heal();
    await assert.rejects(node.bootstrapIfNeeded({ peers: [addressOf(2), addressOf(3)] }), {
      code: 'IDENTITY',
      message: STILL_RUNS,
    });
    const leader = (await site.workspace.elected([1, 2])).node;
    await leader.propose(PUT);
    await leader.removeMember(3);
    await (await site.addAsNew(leader, 3)).propose(PUT);
  });

  for (const tool of ['restore', 'recovery'] as const) {
    for (const isGivenPeers of [true, false]) {
      test(`stops a drill of a ${tool} before its first write, with ${isGivenPeers ? 'only itself as peer' : 'no peers'}`, async (t) => {
        const site = await Site.prepare(t);
        const directory = site.workspace.at('drill');
        await site.stop(3);
        if (tool === 'restore') {
          await restoreBackup({ file: site.workspace.at('backup'), directory, nodeId: 3, address: addressOf(3) });
        } else {
          await cp(site.workspace.directory(3), directory, { recursive: true });
          await recoverQuorum({ directory, nodeId: 3 });
          await recoverQuorum({ directory, nodeId: 3 });
        }
        // The cluster connects only after the drill has had its chance to write.
        site.workspace.isolate(3);
        const { node } = await site.workspace.start(3, { directory, config });
        t.mock.method(node.raft.runtime.network, 'handshake', async (address: string) =>
          site.node(PEERS.indexOf(address) + 1).raft.runtime.inbound.handshakeResponse(),
        );
        const refusedWrite = assert.rejects(node.propose(PUT), { code: 'FATAL' });
        if (isGivenPeers) {
          await assert.rejects(node.bootstrapIfNeeded({ peers: [addressOf(3)] }), {
            code: 'IDENTITY',
            message: STILL_RUNS,
          });
        }
        await refusedWrite;
        await site.stop(3);
        site.workspace.heal();
        await (await site.start(3)).propose(PUT);
      });
    }
  }

  test('stops a node that the cluster never contacts', async (t) => {
    const site = await Site.prepare(t);
    await site.restore(4);
    const refusal = { code: 'IDENTITY', message: /still runs: its node \d responds at .*--cluster-name/ };
    await assert.rejects(site.start(4, [addressOf(4)]), refusal);
    await site.node(2).propose(PUT);
  });

  test('lets a copy run that has its own credentials, or that was recovered at an address of its own', async (t) => {
    const site = await Site.prepare(t);
    await site.restore(4);
    const restored = await site.open(4);
    t.mock.method(restored.raft.runtime.network, 'handshake', () => Promise.reject(new UnauthenticatedError('no')));
    await restored.bootstrapIfNeeded({ peers: [addressOf(4)] });
    await restored.propose(PUT);
    const [directory, address] = [site.workspace.directory(3), addressOf(5)];
    await site.stop(3);
    await recoverQuorum({ directory, nodeId: 3, address });
    const { node: recovered } = await site.workspace.start(3, { address });
    await recovered.bootstrapIfNeeded({ peers: [address] });
    await recovered.propose(PUT);
    await site.node(2).propose(PUT);
  });

  test('stops a node that cannot authenticate most of its peers', async (t) => {
    const site = await Site.prepare(t);
    await site.restore(4);
    const node = await site.open(4);
    t.mock.method(node.raft.runtime.network, 'handshake', async (address: string) => {
      throw new UnauthenticatedError(`${address} did not prove that it has the token`);
    });
    await node.bootstrapIfNeeded({ peers: [1, 4].map(addressOf) });
    const refusal = { code: 'IDENTITY', message: /not all can be identified \(n1:1 did not prove/ };
    await assert.rejects(node.bootstrapIfNeeded({ peers: [1, 2, 4].map(addressOf) }), refusal);
  });

  test('stops that member when they meet later, even if it knows no address of the others', async (t) => {
    const site = await Site.prepare(t);
    await site.stop(3);
    await site.restore(3);
    site.workspace.isolate(3);
    const node = await site.start(3, [addressOf(3)]);
    site.workspace.heal();
    assert.match(await stopOf(node), STILL_RUNS);
    await site.node(2).propose(PUT);
    assert.deepEqual(
      [1, 2].map((id) => isSuperseded(site.node(id))),
      [false, false],
    );
  });

  test('stops that member although a learner is down', async (t) => {
    const site = await Site.prepare(t);
    await site.open(4);
    await site.node(1).addLearner(4, addressOf(4));
    await site.workspace.applied(site.node(1).metrics().lastLogIndex);
    await site.stop(3, 4);
    await site.restore(3);
    // The leader's notice must not be needed: a node that starts can write before the leader has reconnected.
    site.workspace.isolate(3);
    const node = await site.open(3);
    t.mock.method(node.raft.runtime.network, 'handshake', async (address: string) =>
      site.node(PEERS.indexOf(address) + 1).raft.runtime.inbound.handshakeResponse(),
    );
    await assert.rejects(node.bootstrapIfNeeded({ peers: PEERS }), { code: 'IDENTITY', message: STILL_RUNS });
  });

  test('stops that member if it lists only itself, and the backup is from an earlier cluster', async (t) => {
    const site = await Site.prepare(t);
    await site.stop(1, 2, 3);
    await site.restore(1);
    const leader = await site.start(1);
    await site.addAsNew(leader, 2);
    await site.addAsNew(leader, 3);
    await site.stop(3);
    await site.restore(3);
    site.workspace.isolate(3);
    const node = await site.start(3, [addressOf(3)]);
    site.workspace.heal();
    assert.match(await stopOf(node), /two clusters 'test'.*empty the data directory of node 3/);
    await leader.propose(PUT);
  });

  test('keeps the clients of that cluster while the member is probing', async (t) => {
    const site = await Site.prepare(t);
    await site.stop(3);
    await site.restore(3);
    site.workspace.cut(1, 3);
    site.workspace.cut(2, 3);
    (await site.open(3)).raft.runtime.restoreCheck.expectPeers();
    await site.client(t, PEERS.toReversed()).propose(PUT);
    assert.equal(await site.node(1).read((state) => Object(state).get('later')), 1);
  });

  test('stops beside a minority of the old cluster, and starts once that has stopped', async (t) => {
    const site = await Site.prepare(t);
    await site.stop(1, 3);
    await site.restore(3);
    await assert.rejects(site.start(3), { code: 'IDENTITY', message: STILL_RUNS });
    await site.stop(2, 3);
    const node = await site.start(3, [addressOf(3)]);
    await site.open(2);
    assert.match(await stopOf(node), /still runs: its node 2 has connected/);
    assert.equal(isSuperseded(site.node(2)), false);
    await site.stop(2, 3);
    await (await site.start(3)).propose(PUT);
  });

  test('under another cluster name stops neither, even at the address of a member', async (t) => {
    const site = await Site.prepare(t);
    await site.stop(3);
    await site.restore(3, { clusterName: 'staging', effects: 'hold' });
    const { node } = await site.workspace.start(3, { config: { clusterName: 'staging' } });
    await node.bootstrapIfNeeded({ peers: PEERS });
    await node.propose(PUT);
    const leader = (await site.workspace.elected([1, 2])).node;
    await until(() => leader.raft.runtime.peers.lastSendError(3)?.includes('belongs to cluster') === true);
    await leader.propose(PUT);
    await node.propose(PUT);
  });
});

describe('a superseded cluster', () => {
  test('rejects writes and linearizable reads everywhere, and runs no work of a leader', async (t) => {
    const site = await Site.prepare(t);
    await site.supersede();
    const leader = (await site.workspace.elected([1, 2])).node;
    const { lastLogIndex } = leader.metrics();
    for (const node of [site.node(1), site.node(2)]) {
      await assert.rejects(node.propose(PUT), SUPERSEDED);
      await assert.rejects(node.read(Boolean), SUPERSEDED);
      await assert.rejects(node.read(Boolean, { consistency: 'lease' }), SUPERSEDED);
      assert.equal(await node.read((state) => Object(state).get('k'), { consistency: 'stale' }), 1);
      assert.equal(node.health().ready, false);
    }
    assert.equal(handleOf(leader).leaderPhase, 'pausing');
    assert.equal(leader.metrics().lastLogIndex, lastLogIndex);

    // A client moves to the newer cluster if it can reach it.
    await site.client(t, PEERS).propose(PUT);
    assert.equal(site.workspace.member(3).state().get('later'), 1);
    await site.stop(3);
    await assert.rejects(site.client(t, PEERS.slice(0, 2)).propose(PUT, { timeoutMs: 1000 }), { retry: /safe|never/ });
  });

  test('stays superseded after a restart while the newer cluster is down, until that member is removed', async (t) => {
    const site = await Site.prepare(t);
    await site.supersede();
    await site.stop(1, 2, 3);
    await Promise.all([1, 2].map((id) => site.start(id)));
    const leader = (await site.workspace.elected([1, 2])).node;
    for (const id of [1, 2]) {
      await assert.rejects(site.node(id).propose(PUT), SUPERSEDED);
    }
    await leader.removeMember(3);
    await until(() => !isSuperseded(site.node(1)) && !isSuperseded(site.node(2)));
    await (await site.addAsNew(leader, 3)).propose(PUT);
  });

  test('can be replaced by the newer cluster, which a restart does not lock out', async (t) => {
    const site = await Site.prepare(t);
    await site.supersede();
    await site.stop(3);
    const recovered = await site.start(3);
    await recovered.propose(PUT);
    for (const id of [1, 2]) {
      assert.equal(await (await site.addAsNew(recovered, id)).read((state) => Object(state).get('k')), 2);
    }
  });

  test('names all members that the newer cluster has taken, even without a leader', async (t) => {
    const site = await Site.prepare(t);
    await site.stop(1, 2, 3);
    await recoverQuorum({ directory: site.workspace.directory(3), nodeId: 3 });
    await site.addAsNew(await site.start(3), 2);
    const old = await site.open(1);
    await until(() => [2, 3].every((id) => old.raft.runtime.peers.lastSendError(id)));
    const reason = old.health().reasons.find(({ code }) => code === 'SUPERSEDED');
    assert.match(reason?.message ?? '', /remove nodes 2, 3 from this one/);
  });

  test('can be recovered itself', async (t) => {
    const site = await Site.prepare(t);
    await site.supersede();
    await site.stop(1, 2, 3);
    const directory = site.workspace.at('copy');
    await cp(site.workspace.directory(1), directory, { recursive: true });
    await recoverQuorum({ directory, nodeId: 1 });
    await (await site.workspace.start(1, { directory })).node.propose(PUT);
  });

  test('can be recovered from the marked member, whose old directory was put back', async (t) => {
    const site = await Site.prepare(t);
    const [directory, copy] = [site.workspace.directory(3), site.workspace.at('copy')];
    await site.stop(3);
    await cp(directory, copy, { recursive: true });
    await site.start(3);
    await site.supersede();
    await site.stop(3);
    await site.erase(3);
    await cp(copy, directory, { recursive: true });
    await site.stop(1, 2);
    const [, , third] = await Promise.all([site.start(1), site.start(2), site.start(3)]);
    await until(() => isSuperseded(third));
    await site.stop(1, 2, 3);
    await recoverQuorum({ directory, nodeId: 3 });
    await (await site.start(3)).propose(PUT);
  });

  test('learns of a newer cluster at another address, and serves again once that has stopped', async (t) => {
    const site = await Site.prepare(t);
    await site.stop(1, 2, 3);
    await Promise.all([1, 2, 3].map((id) => site.start(id)));
    await site.restore(4);
    site.workspace.isolate(4);
    await write(await site.start(4, [addressOf(1), addressOf(4)]), 1);
    site.workspace.heal();
    const old = [1, 2, 3].map((id) => site.node(id));
    await until(() => old.every(isSuperseded));
    await assert.rejects(site.node(3).propose(PUT), SUPERSEDED);
    await site.stop(4);
    await until(() => !old.some(isSuperseded));
    await site.node(3).propose(PUT);
  });
});

test('a notice closes its connection, because its sender repeats it', async (t) => {
  const { node } = await (await Workspace.prepare(t)).single(1);
  const { env, network } = node.raft.runtime;
  const connect = network.connect.bind(network);
  let openCount = 0;
  t.mock.method(network, 'connect', (...args: Parameters<typeof connect>) => {
    const connection = connect(...args);
    openCount += 1;
    return override(connection, {
      close() {
        openCount -= 1;
        connection.close();
      },
    });
  });
  await sendNotice(env, network, { nodeId: 2, addr: addressOf(2) });
  assert.equal(openCount, 0);
});

test('a restore and a recovery refuse a clock that is over a minute earlier than the data', async (t) => {
  const site = await Site.prepare(t);
  await site.stop(1, 2, 3);
  const nowMs = Date.now();
  const clock = t.mock.method(Date, 'now', () => nowMs - 600_000);
  const refusal = { name: 'RangeError', message: /the clock shows .*correct the clock, or .*--bump-index/ };
  const survivor = { directory: site.workspace.directory(1), nodeId: 1 };
  await assert.rejects(site.restore(2), refusal);
  await assert.rejects(recoverQuorum(survivor), refusal);
  await site.restore(2, { bumpIndex: 1_000_000 });
  await recoverQuorum({ ...survivor, bumpIndex: 1_000_000 });
  clock.mock.mockImplementation(() => nowMs - 50_000);
  await site.restore(3);
});
