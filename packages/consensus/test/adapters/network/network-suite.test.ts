/** Tests the conformance suite itself: each deliberately broken adapter must fail one of its cases. */

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import type { NetworkEndpoint, NetworkFixture } from '../../../../testing/src/conformance/network/fixture.ts';
import { networkSuite } from '../../../../testing/src/conformance/network/suite.ts';
import type { Network, Peer, PeerConnection, PeerEvents } from '../../../src/base/ports/network.ts';
import type { Message } from '../../../src/core/message.ts';
import { createMemFixture } from './memory/mem-fixture.ts';

/** Replaces parts of a connection or of its events. */
type Sabotage = (good: PeerConnection, peer: Peer) => Partial<PeerConnection>;
type EventSabotage = (good: PeerEvents) => Partial<PeerEvents>;

interface Saboteur {
  readonly connection?: Sabotage;
  readonly events?: EventSabotage;
  readonly network?: (good: Network) => Partial<Network>;
  /** The case that must fail. */
  readonly noticedBy: string;
}

const SABOTEURS: Readonly<Record<string, Saboteur>> = {
  'swaps neighbouring messages': {
    connection: (good) => {
      let held: Message | null = null;
      return {
        send: (message) => {
          if (held === null) {
            held = message;
            return true;
          }
          good.send(message);
          const isSent = good.send(held);
          held = null;
          return isSent;
        },
      };
    },
    noticedBy: 'delivers messages to a peer in the order they were sent',
  },
  'rounds large integers': {
    connection: (good) => ({
      send: (message) =>
        good.send('term' in message && message.term > 2 ** 47 ? { ...message, term: 2 ** 47 } : message),
    }),
    noticedBy: 'delivers every kind of message and reply unchanged',
  },
  'rejects large messages': {
    connection: (good) => ({
      send: (message) =>
        message.type === 'append-request' && message.entries.some(({ payload }) => payload.byteLength > 2_000_000)
          ? false
          : good.send(message),
    }),
    noticedBy: 'delivers appends larger than 2 MB',
  },
  'does not name the address': {
    events: (good) => ({ onUnreachable: () => good.onUnreachable(new Error('unreachable')) }),
    noticedBy: 'reports an unreachable peer with its address',
  },
  'reports a rejection repeatedly': {
    events: (good) => ({
      onUnreachable: (error) => {
        good.onUnreachable(error);
        good.onUnreachable(error);
      },
    }),
    noticedBy: 'reports a mismatched cluster, node or instance once, and delivers nothing',
  },
  'queues without a limit': {
    connection: (good) => ({ send: (message) => good.send(message) || true }),
    noticedBy: 'queues a bounded number of bytes for a hanging peer',
  },
  'keeps working after close': {
    connection: (good) => ({ close: () => void good }),
    noticedBy: 'neither sends nor reports on a closed connection',
  },
  'loses the leader of an error': {
    connection: (good) => ({
      request: async (request, options) => {
        const response = await good.request(request, options);
        return response.type === 'failed' ? { ...response, error: { ...response.error, details: {} } } : response;
      },
    }),
    noticedBy: 'preserves the code and details of a remote error',
  },
  'does not distinguish unreachable from indeterminate': {
    connection: (good) => ({
      request: async (request, options) => {
        try {
          return await good.request(request, options);
        } catch (error) {
          throw new Error('failed', { cause: error });
        }
      },
    }),
    noticedBy: 'rejects with UNREACHABLE when no peer is listening',
  },
  'invents an identity': {
    network: (good) => ({
      handshake: async (addr, options) => ({ ...(await good.handshake(addr, options)), clusterId: 'mine' }),
    }),
    noticedBy: 'returns the identity of the peer from a handshake',
  },
};

async function createSabotagedFixture({ connection, events, network }: Saboteur): Promise<NetworkFixture> {
  const fixture = await createMemFixture();
  return {
    ...fixture,
    async listen(addr, handler): Promise<NetworkEndpoint> {
      const endpoint = await fixture.listen(addr, handler);
      const good = endpoint.network;
      const bad = replace(good, {
        ...network?.(good),
        connect: (peer: Peer, goodEvents: PeerEvents) => {
          const inner = good.connect(peer, replace(goodEvents, events?.(goodEvents) ?? {}));
          return replace(inner, connection?.(inner, peer) ?? {});
        },
      });
      return { ...endpoint, network: bad };
    },
  };
}

/** The object with some methods replaced. */
function replace<T extends object>(good: T, bad: Partial<T>): T {
  return new Proxy(good, {
    get(target, name): unknown {
      const value = name in bad ? bad[name as keyof T] : target[name as keyof T];
      return typeof value === 'function' && !(name in bad) ? value.bind(target) : value;
    },
  });
}

describe('the network suite detects an adapter that', () => {
  for (const [name, saboteur] of Object.entries(SABOTEURS)) {
    test(name, async () => {
      const suite = networkSuite({ create: async () => await createSabotagedFixture(saboteur) });
      const found = suite.cases.find((candidate) => candidate.name === saboteur.noticedBy);
      assert.ok(found !== undefined, saboteur.noticedBy);
      await assert.rejects(found.run());
    });
  }
});
