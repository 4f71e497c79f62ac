/** Requests that exceed the frame size limit of other members. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { PayloadTooLargeError, UnreachableError } from '../../src/base/errors.ts';
import type { NodeId } from '../../src/core/ids.ts';
import type { Message } from '../../src/core/message.ts';
import type { Network, PeerConnection } from '../../src/ports/network.ts';
import { type Cluster, type KvNode, startCluster } from '../support/cluster.ts';
import { override } from '../support/override.ts';

const LIMIT_BYTES = 10_000;
const LARGE = 'x'.repeat(2 * LIMIT_BYTES);

function isLarge(message: Message): boolean {
  return message.type === 'append-request' && message.entries.some(({ payload }) => payload.byteLength > LIMIT_BYTES);
}

/** Limits the size of messages to these nodes. The limit may or may not be advertised. */
function withLimit(network: Network, small: readonly NodeId[], isSaid: boolean): Network {
  return override(network, {
    connect(peer, events): PeerConnection {
      const connection = network.connect(peer, events);
      if (!small.includes(peer.nodeId)) {
        return connection;
      }
      return override(connection, {
        maxMessageBytes: isSaid ? LIMIT_BYTES : null,
        send(message): boolean {
          if (!isLarge(message)) {
            return connection.send(message);
          }
          events.onUnreachable(new UnreachableError(peer.addr, 'the message is larger than maxFrameBytes'));
          return true;
        },
      });
    },
  });
}

function codesOf(node: KvNode): readonly string[] {
  return node.health().reasons.map(({ code }) => code);
}

async function assertWrites(cluster: Cluster): Promise<void> {
  await cluster.node(1).propose({ key: 'k', value: 'small' });
  assert.equal(cluster.value(1, 'k'), 'small');
}

describe('a request that exceeds the frame limit of other members', () => {
  test('is rejected on every node before it is appended, if no majority accepts its size', async (t) => {
    const cluster = await startCluster(t, {
      ids: [1, 2, 3],
      adapt: (parts) => ({ ...parts, network: withLimit(parts.network, [1, 2, 3], true) }),
    });
    const { lastLogIndex } = cluster.node(1).metrics();
    for (const id of [1, 2]) {
      await assert.rejects(cluster.node(id).propose({ key: 'k', value: LARGE }), (error) => {
        assert.ok(error instanceof PayloadTooLargeError);
        assert.match(error.message, /more than the maxFrameBytes of a majority \(9716\)/);
        return true;
      });
    }
    assert.equal(cluster.node(1).metrics().lastLogIndex, lastLogIndex);
    await assertWrites(cluster);
  });

  test('is committed if a majority accepts its size, and reaches the others in a snapshot', async (t) => {
    const cluster = await startCluster(t, {
      ids: [1, 2, 3],
      adapt: (parts) => ({ ...parts, network: withLimit(parts.network, [3], true) }),
    });
    await cluster.node(1).propose({ key: 'large', value: LARGE });
    await assertWrites(cluster);
    await cluster.applied(cluster.node(1).metrics().lastLogIndex);
    assert.equal(cluster.value(3, 'large'), LARGE);
    // That member counts toward the quorum when another one is down.
    await cluster.stop(2);
    await assertWrites(cluster);
  });

  test('is rejected while the majority that accepts its size depends on a node that is down', async (t) => {
    const cluster = await startCluster(t, {
      ids: [1, 2, 3],
      adapt: (parts) => ({ ...parts, network: withLimit(parts.network, [3], true) }),
    });
    const leader = cluster.node(1);
    await cluster.stop(2);
    await leader.wait().metrics(({ replication }) => replication?.get(2)?.isReachable === false, 'node 2 to be missed');
    await assert.rejects(leader.propose({ key: 'k', value: LARGE }), PayloadTooLargeError);
    await assertWrites(cluster);
    // Without any quorum, the size is not the reason for the failure.
    await cluster.stop(3);
    await leader.wait().metrics(({ replication }) => replication?.get(3)?.isReachable !== true, 'node 3 to be missed');
    const late = leader.propose({ key: 'k', value: LARGE }, { timeoutMs: 50 });
    await assert.rejects(late, (error) => !(error instanceof PayloadTooLargeError));
  });

  test('makes the leader report that commits have stalled, if it did not know the limit', async (t) => {
    const cluster = await startCluster(t, {
      ids: [1, 2, 3],
      config: { rpcTimeoutMs: 300 },
      adapt: (parts) => ({ ...parts, network: withLimit(parts.network, [2, 3], false) }),
    });
    const leader = cluster.node(1);
    const proposal = leader.propose({ key: 'k', value: LARGE }).catch(() => undefined);
    await leader.wait().metrics(() => codesOf(leader).includes('LOG_STALLED'), 'the leader to say what is wrong');
    const { ready, reasons } = leader.health();
    assert.equal(ready, false);
    assert.match(reasons[0]?.message ?? '', /nodes 2, 3 do not acknowledge entry \d+; .* larger than maxFrameBytes/);
    await cluster.stop(1);
    await proposal;
  });
});
