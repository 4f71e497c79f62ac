import assert from 'node:assert/strict';
import { once } from 'node:events';
import { test } from 'node:test';
import type { Message, PeerConnection, PeerRequest } from 'zlayer-consensus/ports';
import { appendRequest, heartbeatRequest, heartbeatResponse } from '../../consensus/test/support/core-kit.ts';
import { FakeTime } from '../../consensus/test/support/fake-time.ts';
import { SeededRandom } from '../../testing/src/seeded-random.ts';
import { SharedNetwork } from '../src/replicas/shared-network.ts';

const RPC_TIMEOUT_MS = 1000;

/** Hosts 1 and 2. A replica on host 1 sends, and the test replies for host 2. */
class TwoHosts {
  readonly time = new FakeTime();
  readonly replies: ((message: Message) => void)[] = [];
  /** The batches for which this returns true get no response. */
  isStalled: (batch: PeerRequest) => boolean = () => false;
  readonly #random = new SeededRandom(1);
  sender: SharedNetwork = this.start(1);
  readonly receiver: SharedNetwork = this.start(2);

  start(id: number): SharedNetwork {
    const request: PeerConnection['request'] = async (batch, { signal }) => {
      if (this.isStalled(batch)) {
        await once(signal, 'abort');
        throw signal.reason;
      }
      return { type: 'ok', body: await (id === 1 ? this.receiver : this.sender).handle(id, batch, signal) };
    };
    return new SharedNetwork({
      nodeId: id,
      clock: this.time,
      timers: this.time,
      closing: new AbortController().signal,
      random: this.#random,
      config: { rpcTimeoutMs: RPC_TIMEOUT_MS, maxPayloadBytes: 1024, electionTimeoutMaxMs: 600 },
      connection: () => ({ request, send: () => assert.fail('unexpected message'), close: () => undefined }),
      inbound: {
        receive: (_to, _from, _message, reply) => void this.replies.push(reply),
        request: () => assert.fail('unexpected request'),
      },
    });
  }

  /** `events` collects the replies and the reported losses. */
  connect(): { readonly connection: PeerConnection; readonly events: readonly unknown[] } {
    const events: unknown[] = [];
    const record = (event: unknown): void => void events.push(event);
    const peer = { nodeId: 2, addr: 'two', instanceId: '1' };
    const network = this.sender.view({ group: 7, nameHash: 9 });
    return { events, connection: network.connect(peer, { onMessage: record, onUnreachable: record }) };
  }
}

for (const earlier of ['replica', 'process']) {
  test(`a reply to an earlier ${earlier} does not reach the current replica of its group`, async () => {
    const hosts = new TwoHosts();
    const before = hosts.connect();
    before.connection.send(heartbeatRequest(1));
    before.connection.close();
    hosts.sender = earlier === 'process' ? hosts.start(1) : hosts.sender;
    const current = hosts.connect();
    current.connection.send(heartbeatRequest(1));
    await hosts.time.until(() => hosts.replies.length === 2);
    for (const [verifiedIndex, reply] of hosts.replies.entries()) {
      reply(heartbeatResponse(1, { verifiedIndex }));
    }
    await hosts.time.advance(RPC_TIMEOUT_MS);
    assert.deepEqual(current.events, [heartbeatResponse(1, { verifiedIndex: 1 })]);
  });
}

for (const respondsToHeartbeats of [true, false]) {
  test(`a batch that times out is ${respondsToHeartbeats ? 'no loss while its host responds' : 'a loss if its host is silent'}`, async () => {
    const hosts = new TwoHosts();
    const { connection, events } = hosts.connect();
    hosts.isStalled = ({ isUrgent }) => !isUrgent || !respondsToHeartbeats;
    connection.send(appendRequest(1));
    await hosts.time.advance(0.8 * RPC_TIMEOUT_MS);
    connection.send(heartbeatRequest(1));
    await hosts.time.advance(0.4 * RPC_TIMEOUT_MS);
    assert.equal(events.length, respondsToHeartbeats ? 0 : 1);
  });
}
