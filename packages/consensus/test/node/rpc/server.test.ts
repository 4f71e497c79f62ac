/** Remote calls to whole nodes, in virtual time. */

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { SerializationError } from '../../../src/base/errors.ts';
import { clientId, type PeerRequest } from '../../../src/base/ports/network.ts';
import {
  decodeReply,
  encodeRequest,
  METHODS,
  type MethodName,
  type RequestOf,
  type ResponseOf,
} from '../../../src/codec/rpc/methods.ts';
import type { NodeId } from '../../../src/core/ids.ts';
import { NO_LOG_ID } from '../../../src/core/ids.ts';
import { NO_MEMBERSHIP } from '../../../src/core/membership/membership.ts';
import { startVirtualCluster, type VirtualCluster } from '../../client/virtual-cluster.ts';
import { ENCODED_SAMPLES } from '../../codec/rpc/samples.ts';
import { override } from '../../support/override.ts';

const CLIENT = clientId(0.5);

function send({ cluster, run }: VirtualCluster, from: NodeId, to: NodeId, request: PeerRequest): Promise<Uint8Array> {
  return run(cluster.node(to).raft.inbound.request(from, request, { signal: new AbortController().signal }));
}

/** Calls a method on the leader as node `from`. */
async function call<Name extends MethodName>(
  kit: VirtualCluster,
  from: NodeId,
  method: Name,
  request: RequestOf<Name>,
): Promise<ResponseOf<Name>> {
  return decodeReply(method, await send(kit, from, 1, encodeRequest(method, request, 1000))).result;
}

describe('access', () => {
  test('rejects every peer method from a client', async (t) => {
    const kit = await startVirtualCluster(t);
    for (const { request } of ENCODED_SAMPLES.filter(({ method }) => METHODS[method].access === 'peer')) {
      await assert.rejects(send(kit, CLIENT, 1, request), { code: 'PERMISSION_DENIED', message: /only a member may/ });
    }
  });

  test('rejects every method except snapshot from a non-member', async (t) => {
    const kit = await startVirtualCluster(t);
    for (const { request } of ENCODED_SAMPLES.filter(({ method }) => method !== 'snapshot')) {
      await assert.rejects(send(kit, 9, 1, request), { code: 'PEER_REFUSED' });
    }
  });

  test('rejects an unknown method, including a name from Object.prototype', async (t) => {
    const kit = await startVirtualCluster(t);
    for (const method of ['newer', 'constructor']) {
      const request = { ...encodeRequest('status', {}, 1000), method };
      await assert.rejects(send(kit, CLIENT, 1, request), { code: 'PROTOCOL', message: /unknown method/ });
    }
  });

  test('rejects every leader-only method that a member sends to a follower', async (t) => {
    const kit = await startVirtualCluster(t);
    for (const { request } of ENCODED_SAMPLES.filter(({ method }) => METHODS[method].leaderOnly)) {
      await assert.rejects(send(kit, 3, 2, request), { code: 'NOT_LEADER', leaderId: 1 });
    }
  });
});

describe('the leader', () => {
  test('returns the encoded result of a proposal, and rejects an oversized one', async (t) => {
    const kit = await startVirtualCluster(t);
    const leader = kit.cluster.node(1);
    const { config } = leader.raft.runtime.env;
    const { codec } = leader.raft.runtime;
    const { logId, payload } = await call(kit, 2, 'propose', { payload: codec.encodeRequest({ key: 'a', value: 1 }) });
    assert.deepEqual([logId, codec.decodeResponse(payload)], [leader.metrics().lastApplied, null]);
    const oversized = { payload: new Uint8Array(config.maxRequestBytes + 1) };
    await assert.rejects(call(kit, 2, 'propose', oversized), { code: 'PAYLOAD_TOO_LARGE' });
    assert.equal(leader.metrics().lastLogIndex, logId.index);
  });
});

describe('a call through a follower', () => {
  test('rejects with INDETERMINATE when the result of an applied write cannot be decoded', async (t) => {
    const { cluster, run } = await startVirtualCluster(t);
    t.mock.method(cluster.node(2).raft.runtime.codec, 'decodeResponse', () => {
      throw new SerializationError('other version');
    });
    const writing = cluster.node(2).propose({ key: 'a', value: 1 }, { waitForLocalApply: false });
    await assert.rejects(run(writing), { code: 'INDETERMINATE', isApplied: true });
  });

  for (const [who, id] of [['the leader', 1] as const, ['another follower', 3] as const, ['itself', 2] as const]) {
    test(`removes ${who}, and resolves once the change is visible on the follower`, async (t) => {
      const { cluster, run } = await startVirtualCluster(t);
      const follower = cluster.node(2);
      const members = await run(follower.removeMember(id).then(() => follower.allMemberIds()));
      assert.deepEqual(
        members,
        [1, 2, 3, 4].filter((member) => member !== id),
      );
    });
  }

  test('waits for a membership change to reach a follower that lags', async (t) => {
    const { cluster, time, run } = await startVirtualCluster(t);
    const { inbound } = cluster.node(2).raft;
    const { mock } = t.mock.method(inbound, 'receive', () => undefined);
    time.setTimer(100, () => mock.restore());
    const follower = cluster.node(2);
    assert.deepEqual(await run(follower.removeMember(4).then(() => follower.allMemberIds())), [1, 2, 3]);
  });

  test('removes the leader for a client that can reach only followers', async (t) => {
    const { cluster, client, run } = await startVirtualCluster(t, [2]);
    cluster.hub.cut('client:1', 'n1:1');
    await run(client.removeMember(1));
  });
});

for (const [route, endpoint] of [['directly', 1] as const, ['through a follower', 2] as const]) {
  test(`rejects a session that reaches the leader ${route} if the state machine cannot store sessions`, async (t) => {
    const { cluster, client, run } = await startVirtualCluster(t, [endpoint], {
      adapt: ({ logStore, snapshotStore, stateMachine, network }) => ({
        logStore: override(logStore, { isDurable: true }),
        snapshotStore: override(snapshotStore, { isDurable: true }),
        stateMachine: override(stateMachine, {
          isDurable: true,
          open: async (identity) => {
            await stateMachine.open(identity);
            return { lastApplied: NO_LOG_ID, lastTimeMs: 0, membership: NO_MEMBERSHIP };
          },
        }),
        network,
      }),
    });
    const { lastLogIndex } = cluster.node(1).metrics();
    await assert.rejects(run(client.propose({ key: 'a', value: 1 })), { code: 'PROTOCOL', message: /`records`/ });
    assert.equal(cluster.node(1).metrics().lastLogIndex, lastLogIndex, 'the registration was not appended');
  });
}

test('writes wait for the end of a leadership transfer, on every route', async (t) => {
  const { cluster, client, time, run } = await startVirtualCluster(t);
  const session = cluster.node(2).session();
  cluster.hang(3);
  const transfer = assert.rejects(cluster.node(1).transferLeadership(3), { code: 'TRANSFER' });
  await time.runTurns();
  const request = { key: 'a', value: 1 };
  await assert.rejects(run(cluster.node(1).propose(request, { forward: false })), { code: 'NOT_LEADER' });
  const writers = [cluster.node(1), cluster.node(2), session, client];
  await run(Promise.all([transfer, ...writers.map((writer) => writer.propose(request))]));
  assert.equal(cluster.member(1).journal.length, writers.length);
});
