/** Requests that exceed what a custom network can carry. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { UnreachableError } from '../../src/base/errors.ts';
import type { Network, PeerConnection } from '../../src/base/ports/network.ts';
import type { NodeId } from '../../src/core/ids.ts';
import type { Message } from '../../src/core/message.ts';
import { type KvNode, startCluster } from '../support/cluster.ts';
import { override } from '../support/override.ts';

const LIMIT_BYTES = 10_000;
const LARGE = 'x'.repeat(2 * LIMIT_BYTES);

function isLarge(message: Message): boolean {
  return message.type === 'append-request' && message.entries.some(({ payload }) => payload.byteLength > LIMIT_BYTES);
}

/** Limits the size of messages to these nodes. */
function withLimit(network: Network, small: readonly NodeId[]): Network {
  return override(network, {
    connect(peer, events): PeerConnection {
      const connection = network.connect(peer, events);
      if (!small.includes(peer.nodeId)) {
        return connection;
      }
      return override(connection, {
        send(message): boolean {
          if (!isLarge(message)) {
            return connection.send(message);
          }
          events.onUnreachable(new UnreachableError(peer.addr, 'the message is larger than the limit'));
          return true;
        },
      });
    },
  });
}

function codesOf(node: KvNode): readonly string[] {
  return node.health().reasons.map(({ code }) => code);
}

describe('a request that the network cannot carry', () => {
  test('makes the leader report that commits have stalled', async (t) => {
    const cluster = await startCluster(t, {
      ids: [1, 2, 3],
      config: { rpcTimeoutMs: 300 },
      adapt: (parts) => ({ ...parts, network: withLimit(parts.network, [2, 3]) }),
    });
    const leader = cluster.node(1);
    const proposal = leader.propose({ key: 'k', value: LARGE }).catch(() => undefined);
    await leader.wait().metrics(() => codesOf(leader).includes('LOG_STALLED'), 'the leader to say what is wrong');
    const { ready, reasons } = leader.health();
    assert.equal(ready, false);
    assert.match(reasons[0]?.message ?? '', /nodes 2, 3 do not acknowledge entry \d+; .* larger than the limit/);
    await cluster.stop(1);
    await proposal;
  });

  test('makes a new leader name the follower that has only the first of its uncommitted entries', async (t) => {
    const cluster = await startCluster(t, {
      ids: [1, 2],
      config: { rpcTimeoutMs: 300, maxPayloadBytes: LIMIT_BYTES / 2 },
      adapt: (parts) => ({ ...parts, network: withLimit(parts.network, [2]) }),
    });
    const leader = cluster.node(1);
    cluster.isolate(2);
    await Promise.allSettled(['small', LARGE].map((value) => leader.propose({ key: 'k', value })));
    await leader.wait().metrics(({ state }) => state !== 'leader', 'the leader to step down');
    cluster.heal();
    await leader.wait().metrics(() => codesOf(leader).includes('LOG_STALLED'), 'the new leader to report the stall');
    const stall = leader.health().reasons.find(({ code }) => code === 'LOG_STALLED');
    assert.match(stall?.message ?? '', /nodes 2 do not acknowledge entry \d+; .* larger than the limit/);
  });
});
