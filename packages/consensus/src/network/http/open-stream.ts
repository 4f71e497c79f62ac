/**
 * The way to a peer, in two requests:
 *
 * ```text
 *   POST /handshake ──> 200 and who answers        plain, so that it passes everything that stands in between
 *   GET  /stream    ──> 101, then frames           with who calls whom; the peer may refuse
 * ```
 *
 * The first one tells a peer that is away from a proxy that passes no upgrade, and through it the peer's service learns
 * which server it is mounted in: there it listens for the second.
 */
import type { Duplex } from 'node:stream';
import { decodeIntroduction } from '../../codec/introduction-bytes.ts';
import { PeerRefusedError, UnreachableError } from '../../errors.ts';
import type { Introduction, LocalIdentity, Peer, PeerEvents } from '../../ports/network.ts';
import { envelopeTo } from '../../ports/network.ts';
import type { Attempt, Upgraded } from './http-client.ts';
import { call } from './http-client.ts';
import type { HttpNetworkConfig } from './options.ts';
import { errorOf, isOurs } from './reach-error.ts';
import type { HttpHeaders } from './refusal.ts';
import {
  callerToHeaders,
  envelopeToHeaders,
  maxFrameBytesOf,
  NO_STREAM,
  nodeHeaders,
  ROUTES,
  requireProtocol,
  STREAM_PROTOCOL,
} from './wire.ts';

/** A stream to a peer that has admitted this node. */
export interface OpenedStream {
  readonly socket: Duplex;
  /** The newest protocol version that the peer speaks. */
  readonly protocolMax: number;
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

/** @throws UnreachableError, PeerRefusedError, UnauthenticatedError, or the signal's reason */
export async function openStream({ config, peer, identity }: LineParts, signal: AbortSignal): Promise<OpenedStream> {
  const own = identity();
  const expected = { clusterName: own.clusterName, nodeId: peer.nodeId };
  const attempt = { config, addr: peer.addr, expected, signal };
  const introduction = await greet(attempt, null);
  const { socket, headers } = await upgrade(attempt, envelopeToHeaders(envelopeTo(peer, own)));
  try {
    requireIdentity(introduction, peer, own);
    const maxSendBytes = Math.min(config.maxFrameBytes, maxFrameBytesOf(headers));
    return { socket, protocolMax: requireProtocol(headers).protocolMax, maxSendBytes };
  } catch (error) {
    socket.destroy();
    throw error;
  }
}

/**
 * Asks whoever answers at an address who it is, and makes sure that streams to it can be opened. It is to reach the
 * `caller` before it answers, if there is one.
 */
export async function askIdentity(attempt: Attempt, caller: Peer | null): Promise<Introduction> {
  const introduction = await greet(attempt, caller);
  // From here on it is known who must prove to be there.
  const expected = { ...attempt.expected, nodeId: introduction.nodeId };
  const { socket } = await upgrade({ ...attempt, expected }, {});
  socket.destroy();
  return introduction;
}

async function greet(attempt: Attempt, caller: Peer | null): Promise<Introduction> {
  const { config, addr, expected } = attempt;
  const answer = await call({
    ...attempt,
    method: 'POST',
    route: ROUTES.handshake,
    headers: { ...nodeHeaders(config), 'content-length': '0', ...(caller !== null && callerToHeaders(caller)) },
    // To be called back takes its time.
    timeoutMs: config.connectTimeoutMs * (caller === null ? 1 : 2),
    noAnswer: (reason, cause) => new UnreachableError(addr, reason, cause),
  });
  if ('socket' in answer) {
    answer.socket.destroy();
    throw new UnreachableError(addr, 'something else answers there (with an upgrade that nobody asked for)');
  }
  if (answer.status !== 200 || !isOurs(answer)) {
    throw errorOf(answer, expected.nodeId ?? 0, addr);
  }
  requireProtocol(answer.headers);
  try {
    return decodeIntroduction(answer.body);
  } catch (error) {
    throw new UnreachableError(addr, 'the answer to the handshake is not readable', error);
  }
}

/** From a peer that was greeted just now: whoever keeps the upgrade from it stands in between. */
async function upgrade(attempt: Attempt, envelope: HttpHeaders): Promise<Upgraded> {
  const { config, addr, expected } = attempt;
  const noStream = (reason: string, cause: unknown): UnreachableError =>
    new UnreachableError(addr, `it answers requests, but no stream to it opens (${reason}). ${PROXY_CURE}`, cause);
  const answer = await call({
    ...attempt,
    method: 'GET',
    route: ROUTES.stream,
    headers: { ...nodeHeaders(config), ...envelope, connection: 'Upgrade', upgrade: STREAM_PROTOCOL },
    timeoutMs: config.connectTimeoutMs,
    noAnswer: noStream,
  });
  if ('socket' in answer) {
    return answer;
  }
  const failure = errorOf(answer, expected.nodeId ?? 0, addr);
  const isRefused = answer.status === 401 || (isOurs(answer) && answer.status !== NO_STREAM);
  throw isRefused ? failure : noStream(isOurs(answer) ? failure.message : `HTTP ${answer.status}`, failure);
}

const PROXY_CURE =
  'What stands in between must pass upgrades on; nginx needs "proxy_http_version 1.1;", "proxy_set_header Upgrade $http_upgrade;" and "proxy_set_header Connection upgrade;"';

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
