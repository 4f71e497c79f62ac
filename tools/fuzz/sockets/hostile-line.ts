/** Calls a node over its port as anybody can who may connect: it says by itself all that one must know to open a stream. */
import { once } from 'node:events';
import { type ClientRequest, type IncomingMessage, request } from 'node:http';
import type { Duplex } from 'node:stream';
import { decodeHandshakeResponse } from '../../../packages/consensus/src/codec/peer-bytes.ts';
import { nodeHeaders, ROUTES, STREAM_PROTOCOL, toHeaders } from '../../../packages/consensus/src/network/http/wire.ts';
import type { Envelope, HandshakeResponse } from '../../../packages/consensus/src/ports/network.ts';

const PREFIX = '/raft';
const MAX_FRAME_BYTES = 1024 * 1024;

export interface Target {
  readonly addr: string;
  /** The token, if the node requires one. */
  readonly authToken?: string;
}

export async function askIntroduction(target: Target): Promise<HandshakeResponse> {
  const greeting = start(target, 'POST', ROUTES.handshake, { 'content-length': '0' });
  // Safe: this is the argument of the `response` event.
  const [answer] = (await once(greeting, 'response')) as [IncomingMessage];
  return decodeHandshakeResponse(Buffer.concat(await answer.toArray()));
}

/** Resolves with the stream, or with `null` if the node rejects the upgrade. */
export async function openStream(target: Target, envelope: Envelope): Promise<Duplex | null> {
  const headers = { ...toHeaders(envelope), connection: 'Upgrade', upgrade: STREAM_PROTOCOL };
  const wish = start(target, 'GET', ROUTES.stream, headers);
  return await new Promise((resolve, reject) => {
    wish.on('upgrade', (_answer, socket, head) => {
      socket.unshift(head);
      resolve(socket);
    });
    wish.on('response', (answer) => {
      answer.resume();
      resolve(null);
    });
    wish.on('error', reject);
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
  const all = { ...nodeHeaders({ maxFrameBytes: MAX_FRAME_BYTES }), ...bearer, ...headers };
  return request({ host, port, method, path: PREFIX + route, headers: all, agent: false }).end();
}
