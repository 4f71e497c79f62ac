import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { seededRandom } from '../../../../../test/support/random.ts';
import type { NodeId } from '../../../src/core/ids.ts';
import { type ClusterInit, CoreCluster } from '../../support/core-cluster.ts';

function ledByNode1(init: ClusterInit = {}): CoreCluster {
  const cluster = new CoreCluster({ voters: [1, 2, 3], ...init });
  cluster.elect(1);
  return cluster;
}

/** Tells the nodes, one after the other, that node 1 is gone. No time passes. */
function hint(cluster: CoreCluster, ...ids: readonly NodeId[]): void {
  for (const id of ids) {
    cluster.node(id).step({ type: 'peer-gone', peer: 1 });
    cluster.deliver();
  }
}

/** Kills a leader whose last entry only some followers have, and delivers hints and messages in a random order. */
function electsAtOnce(voters: readonly NodeId[], seed: number): boolean {
  const random = seededRandom(seed);
  const cluster = ledByNode1({ voters });
  const unaware = voters.slice(1);
  for (const id of unaware.filter(() => random() < 0.5)) {
    cluster.cut(1, id);
  }
  cluster.node(1).propose('a');
  cluster.deliver();
  cluster.crash(1);
  while (unaware.length + cluster.pool.length > 0) {
    const position = Math.floor(random() * (unaware.length + cluster.pool.length));
    const next = cluster.pool[position - unaware.length];
    for (const id of unaware.splice(position, 1)) {
      cluster.node(id).step({ type: 'peer-gone', peer: 1 });
    }
    cluster.deliverOnce((envelope) => envelope === next);
  }
  return cluster.leader !== null;
}

describe("after the leader's process has ended", () => {
  for (const [voters, percent] of [
    [[1, 2, 3], 100],
    [[1, 2, 3, 4, 5], 95],
  ] as const) {
    test(`${voters.length} voters need no timeout in ${percent} % of the orders of hints and messages`, () => {
      const count = Array.from({ length: 200 }, (_, seed) => electsAtOnce(voters, seed + 1)).filter(Boolean).length;
      assert.ok(count >= 2 * percent, `${count} of 200`);
    });
  }

  test('a voter that defers its elections does not campaign, but grants a repeated pre-vote', () => {
    const cluster = ledByNode1();
    cluster.node(2).step({ type: 'defer-elections', isDeferred: true });
    cluster.crash(1);
    hint(cluster, 3, 2);
    assert.equal(cluster.node(2).role, 'follower');
    cluster.advance(cluster.node(3).options.heartbeatIntervalMs);
    assert.equal(cluster.leader?.id, 3);
  });

  test('the election timeout still applies if only a follower that cannot win gets the hint', () => {
    const cluster = ledByNode1();
    cluster.cut(1, 2);
    cluster.node(1).propose('a');
    cluster.deliver();
    cluster.crash(1);
    hint(cluster, 2);
    cluster.advance(cluster.node(3).options.electionTimeoutMaxMs);
    assert.equal(cluster.leader?.id, 3);
  });
});

describe('a false hint', () => {
  test('on a minority changes no term, and the next heartbeat ends the pre-vote', () => {
    const cluster = ledByNode1({ voters: [1, 2, 3, 4, 5] });
    const { term, options } = cluster.node(1);
    hint(cluster, 2, 3);
    cluster.advance(options.heartbeatIntervalMs);
    for (const node of cluster.nodes.values()) {
      assert.deepEqual([node.term, node.core.leaderId], [term, 1]);
    }
  });

  test('about another follower is ignored', () => {
    const node = ledByNode1().node(2);
    node.step({ type: 'peer-gone', peer: 3 });
    assert.equal(node.core.leaderId, 1);
  });

  test('is ignored with leaseReads', () => {
    const cluster = ledByNode1({ options: { leaseReads: true } });
    hint(cluster, 2, 3);
    assert.equal(cluster.leader?.id, 1);
  });

  test('is ignored while a promise from before a restart lasts', () => {
    const cluster = ledByNode1();
    const { heartbeatIntervalMs, electionTimeoutMinMs } = cluster.node(2).options;
    cluster.crash(2);
    cluster.restart(2);
    cluster.advance(heartbeatIntervalMs);
    hint(cluster, 2, 3);
    assert.equal(cluster.node(2).core.leaderId, 1);
    cluster.advance(electionTimeoutMinMs);
    hint(cluster, 2, 3);
    assert.equal(cluster.leader?.id, 2);
  });

  test('cannot break a lease, because a lease needs a majority with leaseReads', () => {
    const leasing = { options: { leaseReads: true } };
    const hasLease = (cluster: CoreCluster): boolean => cluster.node(1).core.leaseUntilMs() > cluster.clock.nowMs;
    assert.equal(hasLease(ledByNode1({ nodes: { 1: leasing } })), false);
    assert.equal(hasLease(ledByNode1({ nodes: { 1: leasing, 2: leasing } })), true);
  });
});
