/**
 * The handshake, from both ends: `POST /handshake`, answered by 200 and who is there.
 *
 * It is a plain request, so that it passes everything that stands in between. That tells a peer that is away from a proxy
 * that passes no upgrade, and through it the peer's service learns which server it is mounted in.
 */
import type { IncomingHttpHeaders } from 'node:http';
import { UnreachableError } from '../../base/errors.ts';
import { decodeHandshakeResponse, encodeHandshakeResponse } from '../../codec/peer-bytes.ts';
import type { HandshakeResponse, Peer } from '../../ports/network.ts';
import { type Attempt, call, errorOf, isOurs } from './http-client.ts';
import type { NodeFor } from './trust.ts';
import { HEADERS, nodeIdIn, ROUTES, requireProtocol, textIn, toHeaders } from './wire.ts';

/** Asks whoever answers at an address who it is. If there is a `caller`, the other side is to reach that first. */
export async function greet(attempt: Attempt, caller: Peer | null): Promise<HandshakeResponse> {
  const { config, addr } = attempt;
  const callBack = toHeaders({ from: caller?.nodeId, fromInstanceId: caller?.instanceId, callBack: caller?.addr });
  const answer = await call(attempt, {
    method: 'POST',
    route: ROUTES.handshake,
    headers: { ...callBack, 'content-length': '0' },
    // A call back takes its time.
    timeoutMs: config.connectTimeoutMs * (caller === null ? 1 : 2),
  });
  if ('socket' in answer) {
    answer.socket.destroy();
    throw new UnreachableError(addr, 'something else answers there (with an upgrade that nobody asked for)');
  }
  if (answer.status !== 200 || !isOurs(answer)) {
    throw errorOf(answer, attempt);
  }
  requireProtocol(answer.headers);
  try {
    return decodeHandshakeResponse(answer.body);
  } catch (error) {
    throw new UnreachableError(addr, 'the answer to the handshake is not readable', error);
  }
}

/** Says who this node is, after it has called back if that is asked for. */
export async function answerGreeting(
  headers: IncomingHttpHeaders,
  nodeFor: NodeFor,
  signal: AbortSignal,
): Promise<Uint8Array> {
  requireProtocol(headers);
  const caller = headers[HEADERS.callBack] === undefined ? null : callerIn(headers);
  const inbound = nodeFor(caller?.nodeId ?? null);
  if (caller !== null) {
    await inbound.callBack(caller, { signal });
  }
  return encodeHandshakeResponse(inbound.handshakeResponse());
}

function callerIn(headers: IncomingHttpHeaders): Peer {
  const addr = textIn(headers, 'callBack');
  return { nodeId: nodeIdIn(headers, 'from'), instanceId: textIn(headers, 'fromInstanceId'), addr };
}
