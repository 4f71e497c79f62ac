/** Scenarios for the hibernation and waking of a replica's core. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { logId, type NodeId } from '../../../src/core/ids.ts';
import { CoreCluster } from '../../support/core-cluster.ts';
import { ELECTION_MAX_MS, ELECTION_MIN_MS, effectsOf, heartbeatRequest } from '../../support/core-kit.ts';
import type { TestNode } from '../../support/core-node.ts';
import { SoloCore } from '../../support/solo-core.ts';

function elected(voters: readonly NodeId[] = [1, 2, 3], canHibernate = true): CoreCluster {
  const cluster = new CoreCluster({ voters, options: { canHibernate, leaseReads: true } });
  cluster.elect(1).propose('x');
  cluster.deliver();
  return cluster;
}

function hibernatingIds(cluster: CoreCluster): NodeId[] {
  return cluster.ids.filter((id) => cluster.node(id).core.isHibernating);
}

function finish(node: TestNode): boolean {
  return effectsOf(node.step({ type: 'finish-hibernation', term: node.term }), 'hibernated').length > 0;
}

/** Hibernates the group through its leader, and starts all nodes again. */
function hibernateAndRestart(cluster: CoreCluster): void {
  cluster.leader?.step({ type: 'hibernate' });
  cluster.deliver();
  for (const node of cluster.nodes.values()) {
    finish(node);
    node.restart();
  }
}

describe('a leader that hibernates', () => {
  test('has no lease when its message leaves', () => {
    const cluster = elected();
    const leader = cluster.node(1);
    assert.ok(leader.core.leaseUntilMs() > cluster.clock.nowMs);
    leader.step({ type: 'hibernate' });
    assert.equal(cluster.messagesInFlight('hibernate').length, 2);
    assert.equal(leader.role, 'follower');
    assert.equal(leader.core.leaseUntilMs(), Number.NEGATIVE_INFINITY);
  });

  const obstacles: Record<string, (cluster: CoreCluster, leader: TestNode) => void> = {
    'an uncommitted entry': (_, leader) => {
      leader.propose('y');
      leader.step({ type: 'peer-unreachable', peer: 2 });
      leader.step({ type: 'peer-unreachable', peer: 3 });
    },
    'a pending read': (_, leader) => leader.step({ type: 'read', id: 1, policy: 'read-index' }),
    'a transfer': (_, leader) => leader.step({ type: 'transfer', id: 1, to: 2 }),
    'a reachable peer that is behind': (cluster, leader) => {
      cluster.hold(1, 3);
      leader.propose('y');
      cluster.deliver();
    },
  };
  for (const [name, cause] of Object.entries(obstacles)) {
    test(`keeps leading with ${name}`, () => {
      const cluster = elected();
      cause(cluster, cluster.node(1));
      cluster.node(1).step({ type: 'hibernate' });
      assert.equal(cluster.node(1).role, 'leader');
      assert.deepEqual(cluster.messagesInFlight('hibernate'), []);
    });
  }

  test('does not wait for an unreachable peer, which ignores the message because it is behind', () => {
    const cluster = elected();
    cluster.isolate(3);
    cluster.node(1).propose('y');
    cluster.advance(ELECTION_MIN_MS - 1);
    cluster.skip(1);
    cluster.heal();
    cluster.node(1).step({ type: 'hibernate' });
    cluster.deliver();
    assert.deepEqual(hibernatingIds(cluster), [1, 2]);
  });
});

describe('a follower that receives `hibernate`', () => {
  test('commits the log, stops its election timer, and drops its stored promise only when told to', () => {
    const cluster = elected();
    cluster.filter = ({ cargo }) => cargo.type !== 'message' || cargo.message.type !== 'heartbeat-request';
    cluster.node(1).propose('y');
    cluster.deliver();
    const follower = cluster.node(2);
    assert.deepEqual(follower.appliedTexts, ['x']);
    cluster.node(1).step({ type: 'hibernate' });
    cluster.advance(10 * ELECTION_MAX_MS);
    assert.deepEqual(hibernatingIds(cluster), [1, 2, 3]);
    assert.deepEqual(follower.appliedTexts, ['x', 'y']);
    assert.equal(follower.disk.hardState.promiseMs, ELECTION_MIN_MS);
    follower.holdDisk();
    assert.equal(finish(follower), false);
    assert.equal(effectsOf(follower.releaseDisk(), 'hibernated').length, 1);
    assert.equal(follower.disk.hardState.promiseMs, 0);
  });

  test('keeps its promise if the message is of an earlier term, or not from its leader', () => {
    const cluster = elected();
    const { term, lastLogId: last } = cluster.node(2);
    cluster.node(2).receive(1, { type: 'hibernate', term: term - 1, last });
    cluster.node(2).receive(3, { type: 'hibernate', term, last });
    cluster.node(2).receive(1, { type: 'hibernate', term, last: logId(term, last.index + 1) });
    assert.deepEqual(hibernatingIds(cluster), []);
    assert.ok(cluster.node(2).core.state.promisedUntilMs > cluster.clock.nowMs);
  });

  test("commits nothing if its log has the length of the leader's, but another last term", () => {
    const node = new SoloCore({ voters: [1, 2, 3], logTerms: [1, 1] }, { canHibernate: true });
    node.receive(2, heartbeatRequest(2));
    node.receive(2, { type: 'hibernate', term: 2, last: logId(2, 2) });
    assert.deepEqual([node.core.commitIndex, node.core.isHibernating], [0, false]);
  });

  test('ignores it unless it is a replica of a host', () => {
    const cluster = elected([1, 2, 3], false);
    const { term, lastLogId: last } = cluster.node(2);
    cluster.node(1).step({ type: 'hibernate' });
    cluster.node(2).receive(1, { type: 'hibernate', term, last });
    assert.deepEqual(hibernatingIds(cluster), []);
  });

  test('stores its promise again before it responds to a later heartbeat', () => {
    const cluster = elected();
    const follower = cluster.node(2);
    cluster.node(1).step({ type: 'hibernate' });
    cluster.deliver();
    finish(follower);
    follower.holdDisk();
    follower.receive(1, heartbeatRequest(follower.term));
    assert.deepEqual(cluster.messagesInFlight('heartbeat-response'), []);
    follower.releaseDisk();
    assert.equal(finish(follower), false);
    assert.equal(follower.disk.hardState.promiseMs, ELECTION_MIN_MS);
  });
});

describe('waking elects a leader without a timeout', () => {
  const wakeAndDeliver = (cluster: CoreCluster, ...ids: NodeId[]): NodeId | undefined => {
    for (const id of ids) {
      cluster.node(id).step({ type: 'wake' });
    }
    cluster.deliver();
    return cluster.leader?.id;
  };

  test('on the replica that is woken', () => {
    const cluster = elected();
    hibernateAndRestart(cluster);
    assert.equal(wakeAndDeliver(cluster, 3), 3);
  });

  test('in a group with one voter', () => {
    const cluster = elected([1]);
    hibernateAndRestart(cluster);
    assert.equal(wakeAndDeliver(cluster, 1), 1);
  });

  test('while the replicas are still preparing to hibernate', () => {
    const cluster = elected();
    cluster.node(1).step({ type: 'hibernate' });
    cluster.deliver();
    assert.equal(wakeAndDeliver(cluster, 2), 2);
    assert.deepEqual(hibernatingIds(cluster), []);
  });

  test('on another replica if the one that is woken is behind', () => {
    const cluster = elected();
    cluster.isolate(3);
    cluster.node(1).propose('y');
    cluster.advance(ELECTION_MAX_MS);
    hibernateAndRestart(cluster);
    cluster.skip(ELECTION_MIN_MS);
    cluster.heal();
    assert.equal(wakeAndDeliver(cluster, 3), 1);
    assert.deepEqual(cluster.node(3).appliedTexts, ['x', 'y']);
  });

  test('if the only two running replicas are woken together', () => {
    const cluster = elected();
    hibernateAndRestart(cluster);
    cluster.crash(1);
    assert.equal(wakeAndDeliver(cluster, 3, 2), 2);
  });

  test('if every replica is woken again after each message of the election', () => {
    const cluster = elected();
    hibernateAndRestart(cluster);
    const { term } = cluster.node(3);
    cluster.node(3).step({ type: 'wake' });
    while (cluster.deliverOnce() > 0) {
      for (const node of cluster.nodes.values()) {
        node.step({ type: 'wake' });
      }
    }
    assert.deepEqual([cluster.leader?.id, cluster.leader?.term], [3, term + 1]);
  });
});

describe('a replica that is woken beside a live leader', () => {
  test('does not disturb it, and learns of it at once', () => {
    const cluster = elected();
    const { term } = cluster.node(1);
    cluster.node(3).disk.hardState = { ...cluster.node(3).disk.hardState, promiseMs: 0 };
    cluster.restart(3);
    cluster.node(3).step({ type: 'wake' });
    cluster.deliver();
    assert.deepEqual([cluster.leader?.id, cluster.leader?.term, cluster.node(3).core.leaderId], [1, term, 1]);
  });

  test('keeps a promise from before its restart', () => {
    const cluster = elected();
    cluster.restart(3);
    cluster.node(3).step({ type: 'wake' });
    assert.deepEqual(cluster.messagesInFlight('pre-vote-request'), []);
  });
});

test('only an idle replica whose peers all respond sends fewer heartbeats', () => {
  const countHeartbeats = (canHibernate: boolean, prepare?: (cluster: CoreCluster) => void): number => {
    const timing = { heartbeatIntervalMs: 200, electionTimeoutMinMs: 1500, electionTimeoutMaxMs: 3000 };
    const cluster = new CoreCluster({ voters: [1, 2, 3], options: { ...timing, canHibernate } });
    cluster.elect(1);
    prepare?.(cluster);
    cluster.advance(1000);
    let count = 0;
    cluster.onArrival = ({ to }) => {
      count += Number(to === 2);
    };
    cluster.advance(2000);
    return count;
  };
  const withholdEntry = (cluster: CoreCluster): void => {
    cluster.filter = ({ to, cargo }) =>
      to !== 3 || (cargo.type === 'message' && cargo.message.type !== 'append-request');
    cluster.node(1).propose('a');
  };
  assert.equal(countHeartbeats(true), 4);
  assert.equal(countHeartbeats(false), 10);
  assert.equal(
    countHeartbeats(true, (cluster) => cluster.crash(3)),
    10,
  );
  assert.equal(countHeartbeats(true, withholdEntry), 10);
});
