/**
 * Sends hostile bytes to a node as a non-member. The node's handshake response has every ID needed to open a stream.
 */
import { once } from 'node:events';
import { type ClientRequest, type IncomingMessage, request } from 'node:http';
import type { Duplex } from 'node:stream';
import {
  NODE_HEADERS,
  ROUTES,
  STREAM_PROTOCOL,
  toHeaders,
} from '../../../packages/consensus/src/adapters/network/http/wire.ts';
import {
  type Envelope,
  envelopeTo,
  type HandshakeResponse,
} from '../../../packages/consensus/src/base/ports/network.ts';
import { decodeHandshakeResponse } from '../../../packages/consensus/src/codec/peer/peer-bytes.ts';
import { FrameReader } from '../../../packages/consensus/src/codec/peer/peer-frame.ts';
import type { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import type { FrameOutcome } from '../run/target.ts';

const PREFIX = '/raft';

export interface Target {
  readonly addr: string;
  /** The token, if the node requires one. */
  readonly authToken?: string;
}

export async function requestHandshake(target: Target): Promise<HandshakeResponse> {
  const outgoing = start(target, 'POST', ROUTES.handshake, { 'content-length': '0' });
  // Safe: this is the argument of the `response` event.
  const [response] = (await once(outgoing, 'response')) as [IncomingMessage];
  return decodeHandshakeResponse(Buffer.concat(await response.toArray()));
}

/** Resolves with the stream, or with `null` if the node rejects the upgrade. */
async function openStream(target: Target, envelope: Envelope): Promise<Duplex | null> {
  const headers = { ...toHeaders(envelope), connection: 'Upgrade', upgrade: STREAM_PROTOCOL };
  const outgoing = start(target, 'GET', ROUTES.stream, headers);
  return await new Promise((resolve, reject) => {
    outgoing.on('upgrade', (_response, socket, head) => {
      socket.unshift(head);
      resolve(socket);
    });
    outgoing.on('response', (response) => {
      response.resume();
      resolve(null);
    });
    outgoing.on('error', reject);
  });
}

function start(
  { addr, authToken }: Target,
  method: string,
  route: string,
  headers: Readonly<Record<string, string>>,
): ClientRequest {
  const [host, port] = addr.split(':');
  const bearer = authToken === undefined ? {} : { authorization: `Bearer ${authToken}` };
  const all = { ...NODE_HEADERS, ...bearer, ...headers };
  return request({ host, port, method, path: PREFIX + route, headers: all, agent: false }).end();
}

export interface Victim {
  readonly target: Target;
  /** The node's handshake response. */
  readonly handshake: HandshakeResponse;
}

const ATTACKER = { nodeId: 4000, instanceId: 'attacker', clusterName: '', startId: '' };

/** Resolves when the node has read all bytes or closed the stream. */
export async function attack(
  { target, handshake }: Victim,
  bytes: Uint8Array,
  random: SeededRandom,
): Promise<FrameOutcome> {
  const { nodeId, instanceId, clusterId } = handshake;
  const envelope = envelopeTo({ addr: target.addr, nodeId, instanceId }, { ...ATTACKER, clusterId });
  const stream = await openStream(target, random.chance(0.05) ? { ...envelope, to: nodeId + 1 } : envelope);
  if (stream === null) {
    return 'rejected';
  }
  const observed = listen(stream);
  const cut = random.below(bytes.byteLength + 1);
  stream.write(bytes.subarray(0, cut));
  stream.end(bytes.subarray(cut));
  await once(stream, 'close');
  return observed.isRejected ? 'rejected' : 'accepted';
}

function listen(stream: Duplex): { readonly isRejected: boolean } {
  const observed = { isRejected: false };
  const reader = new FrameReader({ maxFrameBytes: 1024 * 1024 });
  stream.on('data', (chunk: Uint8Array) => {
    observed.isRejected ||= reader.push(chunk).some(({ type }) => type === 'error');
  });
  // The node may reset the stream.
  stream.on('error', () => undefined);
  return observed;
}
