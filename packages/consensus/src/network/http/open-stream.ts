/**
 * The opening of a stream, from both ends: `GET /stream` with who calls whom, answered by 101 and then frames. A
 * handshake comes before it. An upgrade that names nobody only tries whether upgrades arrive.
 */
import type { IncomingHttpHeaders, IncomingMessage } from 'node:http';
import type { Duplex } from 'node:stream';
import { PeerRefusedError, ProtocolError, UnreachableError } from '../../base/errors.ts';
import { type Envelope, envelopeTo, type LocalIdentity, type Peer, type PeerEvents } from '../../ports/network.ts';
import { greet } from './handshake.ts';
import { type Attempt, call, errorOf, isCredentialRefused, isOurs, type Upgraded } from './http-client.ts';
import type { HttpNetworkConfig } from './options.ts';
import type { PeerStreams } from './peer-streams.ts';
import { ServerStream } from './server-stream.ts';
import type { NodeFor } from './trust.ts';
import {
  HEADERS,
  KEEP_ALIVE_DELAY_MS,
  maxFrameBytesOf,
  NO_STREAM,
  nodeHeaders,
  nodeIdIn,
  ROUTES,
  requireProtocol,
  STREAM_PROTOCOL,
  textIn,
  toHeaders,
} from './wire.ts';

/** A stream to a peer that has admitted this node. */
export interface OpenedStream {
  readonly socket: Duplex;
  /** The largest frame that both ends take. */
  readonly maxSendBytes: number;
}

/** What all parts of the line to one peer work with. */
export interface LineParts {
  readonly config: HttpNetworkConfig;
  readonly peer: Peer;
  readonly events: PeerEvents;
  /** Says who this node is. */
  readonly identity: () => LocalIdentity;
}

const UPGRADE = { upgrade: STREAM_PROTOCOL, connection: 'Upgrade' };

const PROXY_CURE =
  'What stands in between must pass upgrades on; nginx needs "proxy_http_version 1.1;", "proxy_set_header Upgrade $http_upgrade;" and "proxy_set_header Connection upgrade;"';

/** @throws UnreachableError, PeerRefusedError, UnauthenticatedError, or the signal's reason */
export async function openStream({ config, peer, identity }: LineParts, signal: AbortSignal): Promise<OpenedStream> {
  const own = identity();
  const expected = { clusterName: own.clusterName, nodeId: peer.nodeId };
  const attempt = { config, addr: peer.addr, expected, signal };
  const introduction = await greet(attempt, null);
  const { socket, headers } = await upgrade(attempt, envelopeTo(peer, own));
  try {
    requireIdentity(introduction, peer, own);
    const maxSendBytes = Math.min(config.maxFrameBytes, maxFrameBytesOf(headers));
    requireProtocol(headers);
    return { socket, maxSendBytes };
  } catch (error) {
    socket.destroy();
    throw error;
  }
}

/** The peer was greeted just now, so whatever keeps the upgrade from it stands in between. */
export async function upgrade(attempt: Attempt, envelope: Envelope | null): Promise<Upgraded> {
  const explain = (reason: string): string =>
    `it answers requests, but no stream to it opens (${reason}). ${PROXY_CURE}`;
  const answer = await call(attempt, {
    method: 'GET',
    route: ROUTES.stream,
    headers: { ...toHeaders(envelope ?? {}), ...UPGRADE },
    timeoutMs: attempt.config.connectTimeoutMs,
    explain,
  });
  if ('socket' in answer) {
    return answer;
  }
  const failure = errorOf(answer, attempt);
  const isRefused = isCredentialRefused(answer) || (isOurs(answer) && answer.status !== NO_STREAM);
  const reason = isOurs(answer) ? failure.message : `HTTP ${answer.status}`;
  throw isRefused ? failure : new UnreachableError(attempt.addr, explain(reason), failure);
}

/** Agrees to an upgrade, and adds its stream to the others. What it throws is the refusal: nothing was written then. */
export function acceptStream(request: IncomingMessage, socket: Duplex, nodeFor: NodeFor, streams: PeerStreams): void {
  const { method, httpVersion, headers } = request;
  if (method !== 'GET' || httpVersion !== '1.1' || headers.upgrade?.toLowerCase() !== STREAM_PROTOCOL) {
    throw new ProtocolError(`only a GET of HTTP/1.1 that upgrades to ${STREAM_PROTOCOL} is possible here`);
  }
  const envelope = envelopeIn(headers);
  const inbound = nodeFor(envelope?.from ?? null);
  const lines = Object.entries({ ...UPGRADE, ...nodeHeaders(streams.config) }).map((line) => line.join(': '));
  const agreement = `HTTP/1.1 101 Switching Protocols\r\n${lines.join('\r\n')}\r\n\r\n`;
  if (envelope === null) {
    socket.end(agreement, () => socket.destroy());
    return;
  }
  inbound.admit(envelope);
  streams.makeRoomFor(envelope.from);
  socket.write(agreement);
  // A peer that stays connected must not keep a process alive that has nothing else to do.
  request.socket.setTimeout(0).setNoDelay(true).setKeepAlive(true, KEEP_ALIVE_DELAY_MS).unref();
  streams.add(new ServerStream({ streams, inbound, from: envelope.from, request, socket }));
}

/** Returns `null` when the upgrade names nobody. */
function envelopeIn(headers: IncomingHttpHeaders): Envelope | null {
  const protocol = requireProtocol(headers);
  if (headers[HEADERS.to] === undefined) {
    return null;
  }
  return {
    ...protocol,
    clusterId: headers[HEADERS.clusterId] === undefined ? null : textIn(headers, 'clusterId'),
    from: nodeIdIn(headers, 'from'),
    fromInstanceId: textIn(headers, 'fromInstanceId'),
    to: nodeIdIn(headers, 'to'),
    toInstanceId: textIn(headers, 'toInstanceId'),
  };
}

/** The peer admitted us; is it the one that we mean? */
function requireIdentity(identity: LocalIdentity, { nodeId, instanceId, addr }: Peer, own: LocalIdentity): void {
  if (identity.nodeId !== nodeId) {
    throw new PeerRefusedError('node', `node ${identity.nodeId} answers at ${addr}, not node ${nodeId}`);
  }
  if (identity.instanceId !== instanceId) {
    const found = `has the instance id ${identity.instanceId} instead of ${instanceId}`;
    throw new PeerRefusedError('instance', `node ${nodeId} at ${addr} ${found}: was its disk replaced?`);
  }
  if (own.clusterId !== null && identity.clusterId !== null && identity.clusterId !== own.clusterId) {
    throw new PeerRefusedError('cluster', `${addr} is part of another cluster (${identity.clusterId})`);
  }
}
