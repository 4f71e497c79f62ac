/** Epochs and rounds restart in each term, so a late response can carry the numbers of a current request. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { logId } from '../../../src/core/ids.ts';
import type { Message, SnapshotOffer } from '../../../src/core/message.ts';
import { CoreCluster } from '../../support/core-cluster.ts';
import {
  appendRequest,
  appendResponse,
  effectsOf,
  heartbeatRequest,
  heartbeatResponse,
  roleOf,
  snapshotMeta,
  voteResponse,
} from '../../support/core-kit.ts';
import type { TestNode } from '../../support/core-node.ts';
import { SoloCore } from '../../support/solo-core.ts';

/** The numbers of the first read that node 1 confirms with node 2, in any term. */
const FIRST_READ = { epoch: 1, round: 2 };
const OFFER: SnapshotOffer = { term: 1, epoch: 1, meta: snapshotMeta(logId(1, 1), [1, 2, 3]) };

/** Each delivers a request of term 1 from node 1. */
const OLD_REQUESTS: Readonly<Record<string, (node: TestNode) => unknown>> = {
  'a heartbeat': (node) => node.receive(1, heartbeatRequest(1, FIRST_READ)),
  'an append': (node) => node.receive(1, appendRequest(1, FIRST_READ)),
  'a snapshot offer': (node) => node.receiveOffer(1, OFFER),
  'a snapshot': (node) => node.receiveSnapshot(1, OFFER, { meta: OFFER.meta, entries: [] }),
};

const OLD_RESPONSES: readonly Message[] = [
  heartbeatResponse(1, FIRST_READ),
  appendResponse(1, { ...FIRST_READ, matchIndex: 3 }),
  { type: 'snapshot-response', term: 1, epoch: 1, matchIndex: 3 },
];

for (const earlier of ['term', 'process']) {
  describe(`a deposed leader that also led in an earlier ${earlier}`, () => {
    /** Node 1 leads terms 1 and 2. */
    function leadTwice(): CoreCluster {
      const cluster = new CoreCluster({ voters: [1, 2, 3] });
      cluster.elect(1).step({ type: 'step-down' });
      if (earlier === 'process') {
        cluster.restart(1);
      }
      cluster.elect(1);
      return cluster;
    }

    function assertIgnored(cluster: CoreCluster, response: Message): void {
      cluster.isolate(1);
      cluster.elect(3).propose('new');
      cluster.deliver();
      const deposed = cluster.node(1);
      deposed.propose('never committed');
      deposed.step({ type: 'read', id: 1, policy: 'read-index' });
      assert.partialDeepStrictEqual(cluster.messagesInFlight('heartbeat-request', 1, 2), [FIRST_READ]);
      const contactMs = deposed.core.quorumContactMs(cluster.clock.nowMs);
      const effects = deposed.receive(2, response);
      assert.deepEqual([...effectsOf(effects, 'read-granted'), ...effectsOf(effects, 'commit')], []);
      assert.equal(deposed.core.quorumContactMs(cluster.clock.nowMs), contactMs);
    }

    for (const [request, deliver] of Object.entries(OLD_REQUESTS)) {
      test(`ignores the rejection of ${request} of that ${earlier}`, () => {
        const cluster = leadTwice();
        deliver(cluster.node(2));
        const rejection = cluster.node(2).takeOutbox()[0]?.cargo;
        assert.ok(rejection?.type === 'message' && rejection.message.term === 2);
        assertIgnored(cluster, rejection.message);
      });
    }

    for (const response of OLD_RESPONSES) {
      test(`ignores a successful ${response.type} of that ${earlier}`, () => assertIgnored(leadTwice(), response));
    }
  });
}

test('a candidate counts no pre-vote or vote that was granted for an earlier term', () => {
  const node = new SoloCore({ voters: [1, 2, 3], hardState: { term: 1, votedFor: 1 } });
  const roleAfter = (message: Message): string => {
    node.receive(2, message);
    return roleOf(node.core);
  };
  const preVote = { type: 'pre-vote-response', granted: true, lastLogId: logId(0, 0), lostUpTo: null } as const;
  node.tickAt(5000);
  assert.equal(roleAfter({ ...preVote, term: 1 }), 'pre-candidate');
  assert.equal(roleAfter({ ...preVote, term: 2 }), 'candidate');
  assert.equal(roleAfter(voteResponse(1, true)), 'candidate');
  assert.equal(roleAfter(voteResponse(2, true)), 'leader');
});
