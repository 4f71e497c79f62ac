/**
 * Both ends of connection setup, which has two steps:
 *
 * 1. The handshake: `POST /handshake` returns 200 and the node's identity. It is a plain request, so it passes any
 *    proxy. Its result therefore distinguishes a peer that is down from a proxy that blocks upgrades. The request also
 *    lets the peer's `raftService` find the HTTP server in which it is mounted.
 * 2. The upgrade: `GET /stream`, with the identities of both nodes, returns 101 and is followed by frames. An upgrade
 *    without identities only tests whether upgrades get through.
 *
 * With a token, each step begins with the exchange in `token-proof.ts`.
 */

import type { IncomingHttpHeaders, IncomingMessage } from 'node:http';
import type { Duplex } from 'node:stream';
import { PeerRefusedError, ProtocolError, UnreachableError } from '../../../base/errors.ts';
import type { Caller } from '../../../base/ports/access.ts';
import {
  type Envelope,
  envelopeTo,
  type HandshakeResponse,
  type InboundHandler,
  isClientId,
  type LocalIdentity,
  type Peer,
  type PeerEvents,
} from '../../../base/ports/network.ts';
import { decodeHandshakeResponse, encodeHandshakeResponse } from '../../../codec/peer/peer-bytes.ts';
import type { NodeFor } from './auth.ts';
import { type Attempt, call, codeOf, errorOf, isCredentialRejected, isFromNode, type Upgraded } from './http-client.ts';
import type { HttpNetworkConfig } from './options.ts';
import { proofHeaders } from './proof-server.ts';
import { type PeerStreams, ServerStream } from './server-stream.ts';
import {
  HEADERS,
  KEEP_ALIVE_DELAY_MS,
  NO_STREAM,
  NODE_HEADERS,
  nodeIdIn,
  ROUTES,
  requireProtocol,
  STREAM_PROTOCOL,
  stringIn,
  toHeaders,
} from './wire.ts';

/**
 * Requests the identity of the node at an address. With a `caller`, that node first checks that it can reach the
 * caller.
 */
export async function requestHandshake(attempt: Attempt, caller: Peer | null): Promise<HandshakeResponse> {
  const { config, addr, expected } = attempt;
  const callBack = toHeaders({ from: caller?.nodeId, fromInstanceId: caller?.instanceId, callBack: caller?.addr });
  const response = await call(attempt, {
    method: 'POST',
    route: ROUTES.handshake,
    headers: { ...callBack, ...toHeaders({ to: expected.nodeId }), 'content-length': '0' },
    // Allow twice the time if the peer must first open a connection back to the caller.
    timeoutMs: config.connectTimeoutMs * (caller === null ? 1 : 2),
  });
  if ('socket' in response) {
    response.socket.destroy();
    throw new UnreachableError(addr, 'the server is not a node (it responded with an unrequested upgrade)');
  }
  if (response.status !== 200 || !isFromNode(response)) {
    throw errorOf(response, attempt);
  }
  const { protocolMax } = requireProtocol(response.headers);
  try {
    return { ...decodeHandshakeResponse(response.body), protocolMax };
  } catch (error) {
    throw new UnreachableError(addr, 'the handshake response cannot be decoded', error);
  }
}

/** The error codes of a connection to a closed port, either directly or through a TCP proxy. */
const GONE_CODES: ReadonlySet<string> = new Set(['ECONNREFUSED', 'ECONNRESET', 'EPIPE']);

/** The responses of an HTTP proxy in front of a closed port, and of a server whose node has stopped. */
const GONE_STATUSES: ReadonlySet<number> = new Set([502, 503]);

/**
 * Tries one handshake, and resolves with true if no node seems to run at the peer's address. Resolves with false after
 * a timeout or a problem with DNS, certificates or tokens, because these say nothing about the peer's process. Never
 * rejects.
 */
export async function isPeerGone({ config, peer, identity }: ConnectionDeps, signal: AbortSignal): Promise<boolean> {
  try {
    const expected = { clusterName: identity().clusterName, nodeId: peer.nodeId };
    const response = await call(
      { config, addr: peer.addr, expected, signal },
      {
        method: 'POST',
        route: ROUTES.handshake,
        headers: { ...toHeaders({ to: peer.nodeId }), 'content-length': '0' },
        timeoutMs: config.connectTimeoutMs,
      },
    );
    if ('socket' in response) {
      response.socket.destroy();
      return false;
    }
    return GONE_STATUSES.has(response.status);
  } catch (error) {
    return error instanceof UnreachableError && GONE_CODES.has(codeOf(error.cause));
  }
}

/**
 * Returns this node's handshake response. If the sender has requested a call back, this node first checks that it can
 * reach the sender.
 */
export async function handleHandshake(
  headers: IncomingHttpHeaders,
  nodeFor: NodeFor,
  { signal, clientsOnly }: { readonly signal: AbortSignal; readonly clientsOnly: boolean },
): Promise<Uint8Array> {
  requireProtocol(headers);
  const caller = headers[HEADERS.callBack] === undefined ? null : callerIn(headers);
  if (caller !== null && isClientId(caller.nodeId)) {
    throw new ProtocolError('only a node may request a call back');
  }
  const inbound = nodeFor(caller?.nodeId ?? null);
  if (caller !== null) {
    await inbound.callBack(caller, { signal });
  }
  const response = inbound.handshakeResponse();
  const isForOtherNode = headers[HEADERS.to] !== undefined && nodeIdIn(headers, 'to') !== response.nodeId;
  if (isForOtherNode) {
    // A server at that node's address may have relayed the request. The caller needs only to learn who has responded.
    return encodeHandshakeResponse({ ...response, members: new Map(), addresses: [], bootstrapInfo: null });
  }
  // With `clientsOnly`, omit the members' addresses, so that a client uses only the endpoints that it was given.
  return encodeHandshakeResponse({ ...response, ...(clientsOnly && { addresses: [] }) });
}

function callerIn(headers: IncomingHttpHeaders): Peer {
  const addr = stringIn(headers, 'callBack');
  return { nodeId: nodeIdIn(headers, 'from'), instanceId: stringIn(headers, 'fromInstanceId'), addr };
}

/** The dependencies of a connection to one peer. */
export interface ConnectionDeps {
  readonly config: HttpNetworkConfig;
  readonly peer: Peer;
  readonly events: PeerEvents;
  /** Returns this node's current identity. */
  readonly identity: () => LocalIdentity;
  readonly inbound: Pick<InboundHandler, 'countBytes'>;
}

const UPGRADE = { upgrade: STREAM_PROTOCOL, connection: 'Upgrade' };

const PROXY_HINT =
  'Any proxy in between must forward upgrades; nginx needs "proxy_http_version 1.1;", "proxy_set_header Upgrade $http_upgrade;" and "proxy_set_header Connection upgrade;"';

/**
 * Performs the handshake and the upgrade, and checks the peer's identity.
 * @throws UnreachableError, PeerRefusedError, UnauthenticatedError, or the signal's reason
 */
export async function openStream({ config, peer, identity }: ConnectionDeps, signal: AbortSignal): Promise<Duplex> {
  const own = identity();
  const expected = { clusterName: own.clusterName, nodeId: peer.nodeId };
  const attempt = { config, addr: peer.addr, expected, signal };
  const handshakeResponse = await requestHandshake(attempt, null);
  const { socket, headers } = await upgrade(attempt, envelopeTo(peer, own));
  try {
    requireIdentity(handshakeResponse, peer, own);
    requireProtocol(headers);
    return socket;
  } catch (error) {
    socket.destroy();
    throw error;
  }
}

/**
 * Opens an additional stream to a peer that is already connected. The handshake is skipped to save round trips, which
 * is safe because the peer also checks the identities in the upgrade request.
 */
export async function openSecondStream(
  { config, peer, identity }: ConnectionDeps,
  signal: AbortSignal,
): Promise<Duplex> {
  const own = identity();
  const expected = { clusterName: own.clusterName, nodeId: peer.nodeId };
  return (await upgrade({ config, addr: peer.addr, expected, signal }, envelopeTo(peer, own))).socket;
}

/**
 * Requests the upgrade. The handshake has just succeeded, so a proxy is the likely cause of any failure other than an
 * explicit rejection.
 */
export async function upgrade(attempt: Attempt, envelope: Envelope | null): Promise<Upgraded> {
  const explain = (reason: string): string =>
    `it responds to requests, but the upgrade to a stream failed (${reason}). ${PROXY_HINT}`;
  const response = await call(attempt, {
    method: 'GET',
    route: ROUTES.stream,
    headers: { ...toHeaders(envelope ?? {}), ...UPGRADE },
    timeoutMs: attempt.config.connectTimeoutMs,
    explain,
  });
  if ('socket' in response) {
    return response;
  }
  const failure = errorOf(response, attempt);
  const isRejectedByNode = isFromNode(response) && response.status !== NO_STREAM;
  const isRejected = isCredentialRejected(response) || isRejectedByNode;
  const reason = isFromNode(response) ? failure.message : `HTTP ${response.status}`;
  throw isRejected ? failure : new UnreachableError(attempt.addr, explain(reason), failure);
}

/** The sender of a request, and its access to the local node. */
export interface Authenticated {
  readonly caller: Caller;
  readonly nodeFor: NodeFor;
}

/** Accepts an upgrade and registers its stream. Throws to reject it, in which case nothing has been written. */
export function acceptStream(
  request: IncomingMessage,
  socket: Duplex,
  { caller, nodeFor }: Authenticated,
  streams: PeerStreams,
): void {
  const { method, httpVersion, headers } = request;
  const isStreamUpgrade =
    method === 'GET' && httpVersion === '1.1' && headers.upgrade?.toLowerCase() === STREAM_PROTOCOL;
  if (!isStreamUpgrade) {
    throw new ProtocolError(`expected an HTTP/1.1 GET request with an upgrade to ${STREAM_PROTOCOL}`);
  }
  const envelope = envelopeIn(headers);
  const inbound = nodeFor(envelope?.from ?? null);
  const proof = proofHeaders(request, { status: 101, headers: NODE_HEADERS, body: new Uint8Array(0) });
  const lines = Object.entries({ ...UPGRADE, ...NODE_HEADERS, ...proof }).map((line) => line.join(': '));
  const responseHead = `HTTP/1.1 101 Switching Protocols\r\n${lines.join('\r\n')}\r\n\r\n`;
  if (envelope === null) {
    socket.end(responseHead, () => socket.destroy());
    return;
  }
  inbound.admit(envelope);
  streams.reserveSlot(envelope.from);
  socket.write(responseHead);
  // Unref the socket, so that a connected peer does not keep an otherwise idle process alive.
  request.socket.setTimeout(0).setNoDelay(true).setKeepAlive(true, KEEP_ALIVE_DELAY_MS).unref();
  streams.add(new ServerStream({ streams, inbound, caller, from: envelope.from, request, socket }));
}

/** Parses the identities in an upgrade request. Returns `null` for a test upgrade, which has none. */
function envelopeIn(headers: IncomingHttpHeaders): Envelope | null {
  const protocol = requireProtocol(headers);
  if (headers[HEADERS.to] === undefined) {
    return null;
  }
  return {
    ...protocol,
    clusterId: headers[HEADERS.clusterId] === undefined ? null : stringIn(headers, 'clusterId'),
    from: nodeIdIn(headers, 'from'),
    fromInstanceId: stringIn(headers, 'fromInstanceId'),
    to: nodeIdIn(headers, 'to'),
    toInstanceId: stringIn(headers, 'toInstanceId'),
  };
}

/** Checks that the node that accepted the stream is the intended peer. */
function requireIdentity(identity: LocalIdentity, { nodeId, instanceId, addr }: Peer, own: LocalIdentity): void {
  if (identity.nodeId !== nodeId) {
    throw new PeerRefusedError('node', `${addr} is node ${identity.nodeId}, not node ${nodeId}`);
  }
  if (identity.instanceId !== instanceId) {
    const found = `has the instance id ${identity.instanceId} instead of ${instanceId}`;
    throw new PeerRefusedError('instance', `node ${nodeId} at ${addr} ${found}: was its disk replaced?`);
  }
  const areClustersKnown = own.clusterId !== null && identity.clusterId !== null;
  if (areClustersKnown && identity.clusterId !== own.clusterId) {
    throw new PeerRefusedError('cluster', `${addr} is part of another cluster (${identity.clusterId})`);
  }
}
