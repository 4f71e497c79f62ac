/**
 * Runs a small cluster in virtual time and records the bytes that its nodes send and store. The run includes failing
 * writes, a partitioned node, and a new member that receives a snapshot. The same seed gives the same bytes.
 */

import type { Codec } from '../../../packages/consensus/src/base/ports/codec.ts';
import type {
  HandshakeOptions,
  HandshakeResponse,
  InboundHandler,
  Network,
  NetworkSettings,
  Peer,
  PeerConnection,
  PeerEvents,
  PeerRequest,
  PeerResponse,
} from '../../../packages/consensus/src/base/ports/network.ts';
import { encodeRequestBatch, encodeResponseBatch } from '../../../packages/consensus/src/codec/peer/call-batch.ts';
import { encodeMessage } from '../../../packages/consensus/src/codec/peer/message-bytes.ts';
import {
  encodeEnvelope,
  encodeHandshakeResponse,
  encodeLocalIdentity,
  encodePeerRequest,
  encodePeerResponse,
} from '../../../packages/consensus/src/codec/peer/peer-bytes.ts';
import type { NodeId } from '../../../packages/consensus/src/core/ids.ts';
import type { Message } from '../../../packages/consensus/src/core/message.ts';
import { COMPACT_SAMPLES, ENCODED_SAMPLES } from '../../../packages/consensus/test/codec/rpc/samples.ts';
import { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { MemFileSystem } from '../../../packages/testing/src/simulated/disk/mem-file-system.ts';
import { addressOf } from '../../../packages/testing/src/simulated/network/virtual-network.ts';
import { Recording } from './recording.ts';
import { SAMPLE_CODEC, type SampleNode, type SampleRequest, sampleRequest, VirtualCluster } from './virtual-cluster.ts';

/** Wraps the sample codec, and records every value that it encodes. */
function recordingCodec(recording: Recording): Codec<SampleRequest, unknown> {
  return {
    ...SAMPLE_CODEC,
    encodeRequest: (request) => {
      const bytes = SAMPLE_CODEC.encodeRequest(request);
      recording.add('request value', kindOf(request.value), bytes);
      return bytes;
    },
    encodeResponse: (response) => {
      const bytes = SAMPLE_CODEC.encodeResponse(response);
      recording.add('response value', kindOf(response), bytes);
      return bytes;
    },
  };
}

function kindOf(value: unknown): string {
  return Object.prototype.toString.call(value);
}

const FIRST_VOTERS: readonly NodeId[] = [1, 2, 3];
const LATE_MEMBER: NodeId = 4;
const WRITES = 60;

export async function recordCluster(seed: number): Promise<Recording> {
  const random = new SeededRandom(`recording-${seed}`);
  const cluster = new VirtualCluster(random);
  const recording = new Recording();
  const disks = new Map<NodeId, MemFileSystem>();
  const codec = recordingCodec(recording);
  const start = (id: NodeId): Promise<SampleNode> => {
    const disk = new MemFileSystem();
    disks.set(id, disk);
    return cluster.start(id, disk, { codec, wrap: (network) => new RecordingNetwork(network, recording) });
  };
  const peers = FIRST_VOTERS.map((id) => addressOf(id));
  const nodes = await Promise.all(FIRST_VOTERS.map(start));
  await Promise.all(nodes.map((node) => cluster.wait(node.bootstrapIfNeeded({ peers }))));
  await writeSome(cluster, nodes, random.fork('first'));
  // After the partition heals, the leader has to probe for the point at which the logs match.
  const heal = cluster.network.add({ applies: (from, to) => from === 3 || to === 3, condition: { isCut: true } });
  await writeSome(cluster, nodes.slice(0, 2), random.fork('without one'));
  heal();
  nodes.push(await start(LATE_MEMBER));
  for (const node of nodes.slice(0, 1)) {
    await cluster.wait(node.addVoter(LATE_MEMBER, addressOf(LATE_MEMBER)));
    await cluster.wait(node.transferLeadership());
  }
  await writeSome(cluster, nodes, random.fork('last'));
  await Promise.all(nodes.map((node) => cluster.wait(node.shutdown())));
  for (const [nodeId, disk] of disks) {
    recording.addDisk(nodeId, disk);
  }
  // Only the replicas of a host send this message.
  const hibernate = encodeMessage({ type: 'hibernate', term: 2, last: { term: 2, index: WRITES } });
  recording.add('message', 'hibernate', Buffer.concat(hibernate));
  // The run uses only some of the methods.
  for (const { method, request, reply } of [...ENCODED_SAMPLES, ...COMPACT_SAMPLES]) {
    recording.add('peer request', method, Buffer.concat(encodePeerRequest(request)));
    recording.add(`${method} request`, '', request.body);
    recording.add(`${method} reply`, '', reply);
    const ids = [1, 2, 3];
    recording.add('request batch', method, encodeRequestBatch(ids.map((id) => ({ id, request }))));
    recording.add('response batch', method, encodeResponseBatch(ids.map((id) => ({ id, body: reply }))));
  }
  return recording;
}

async function writeSome(cluster: VirtualCluster, nodes: readonly SampleNode[], random: SeededRandom): Promise<void> {
  for (let left = WRITES; left > 0; left -= 1) {
    const node = random.pick(nodes);
    // Some requests fail on purpose, so that error responses are recorded too.
    const requests = Array.from({ length: random.pick([1, 1, 1, 3]) }, () => sampleRequest(random));
    await cluster.wait(Promise.allSettled(requests.map((request) => node.propose(request))));
    if (random.chance(0.1)) {
      await cluster.wait(node.ensureLinearizable());
    }
  }
}

/** Wraps a network, and records the encoding of everything that passes through it. */
class RecordingNetwork implements Network {
  readonly #inner: Network;
  readonly #recording: Recording;

  constructor(inner: Network, recording: Recording) {
    this.#inner = inner;
    this.#recording = recording;
  }

  addressProblem(address: string): string | null {
    return this.#inner.addressProblem(address);
  }

  open(inbound: InboundHandler, settings: NetworkSettings): Promise<void> {
    const handler: InboundHandler = {
      identity: () => inbound.identity(),
      handshakeResponse: () => inbound.handshakeResponse(),
      callBack: (caller, options) => inbound.callBack(caller, options),
      admit: (envelope) => {
        this.#recording.add('envelope', '', encodeEnvelope(envelope));
        this.#recording.add('local identity', '', encodeLocalIdentity(inbound.identity()));
        inbound.admit(envelope);
      },
      receive: (from, message, reply) => inbound.receive(from, message, reply),
      request: (from, request, options) => inbound.request(from, request, options),
      undeliverable: (request, response, cause) => inbound.undeliverable(request, response, cause),
    };
    return this.#inner.open(handler, settings);
  }

  connect(peer: Peer, events: PeerEvents): PeerConnection {
    const connection = this.#inner.connect(peer, {
      onMessage: (message) => {
        this.#onMessage(message);
        events.onMessage(message);
      },
      onUnreachable: (error) => events.onUnreachable(error),
    });
    return {
      send: (message) => {
        this.#onMessage(message);
        return connection.send(message);
      },
      request: (request, options) => this.#request(connection, request, options),
      close: () => connection.close(),
    };
  }

  async handshake(addr: string, options: HandshakeOptions): Promise<HandshakeResponse> {
    const handshake = await this.#inner.handshake(addr, options);
    this.#recording.add('handshake', '', encodeHandshakeResponse(handshake));
    return handshake;
  }

  close(): Promise<void> {
    return this.#inner.close();
  }

  #onMessage(message: Message): void {
    const hasEntries = message.type === 'append-request' && message.entries.length > 0;
    this.#recording.add('message', `${message.type}${hasEntries ? '+' : ''}`, Buffer.concat(encodeMessage(message)));
  }

  async #request(
    connection: PeerConnection,
    request: PeerRequest,
    options: { readonly signal: AbortSignal },
  ): Promise<PeerResponse> {
    this.#recording.add('peer request', request.method, Buffer.concat(encodePeerRequest(request)));
    const response = await connection.request(request, options);
    this.#recording.add(
      'peer response',
      `${request.method} ${response.type}`,
      Buffer.concat(encodePeerResponse(response)),
    );
    return response;
  }
}
