/** Makes one request to a peer, on a connection of its own, and says what the answer means. */

import type { ClientRequest, IncomingHttpHeaders, IncomingMessage } from 'node:http';
import type { Duplex } from 'node:stream';
import { abortable } from '../../base/abort.ts';
import { ConsensusError, ProtocolError, UnauthenticatedError, UnreachableError } from '../../base/errors.ts';
import { fromRemoteFailure, remoteFailure } from '../../codec/remote-error.ts';
import { validate } from '../../codec/schema.ts';
import type { RemoteFailure } from '../../ports/network.ts';
import { http, https } from '../../system/node-http.ts';
import { bearerHeaders } from './bearer-token.ts';
import { lookUpOnce } from './look-up-once.ts';
import type { HttpNetworkConfig } from './options.ts';
import { addressProblem, parseAddress } from './peer-address.ts';
import { reasonOf, toUnreachable } from './reach-error.ts';
import type { HttpHeaders } from './rejection.ts';
import { type ExpectedNode, requireCallee, TRUST_CURE } from './trust.ts';
import { HEADERS, KEEP_ALIVE_DELAY_MS, nodeHeaders } from './wire.ts';

/** Says whom to reach, and for how long. */
export interface Attempt {
  readonly config: HttpNetworkConfig;
  readonly addr: string;
  readonly expected: ExpectedNode;
  readonly signal: AbortSignal;
}

export interface HttpCall {
  readonly method: 'GET' | 'POST';
  /** What follows the prefix. */
  readonly route: string;
  readonly headers: HttpHeaders;
  /** The time counts from the look-up of the name until the answer is here. */
  readonly timeoutMs: number;
  /** Says what it means that no answer came, where that is more than the reason. */
  readonly explain?: (reason: string) => string;
}

/** The other side agreed to an upgrade. */
export interface Upgraded {
  readonly socket: Duplex;
  readonly headers: IncomingHttpHeaders;
}

export interface HttpAnswer {
  readonly status: number;
  readonly headers: IncomingHttpHeaders;
  readonly body: Buffer;
}

const STATUS_REASONS: Readonly<Record<number, string>> = {
  401: 'something that is no node asks for a credential there (401): check the address, and any proxy before the node',
  404: 'no Raft endpoint is there (404): is raftService mounted, with this prefix?',
  405: 'no Raft endpoint is there (405): is raftService mounted, with this prefix?',
  503: 'the node, or what stands before it, is out of service (503)',
};

/** A node says who it is, or why not: what is longer comes from somebody else. */
const ANSWER_BYTES_MAX = 64 * 1024;

/**
 * @throws UnauthenticatedError, PeerRefusedError when somebody else is there, before anything is sent
 * @throws ProtocolError for an answer beyond the limit; UnreachableError without an answer; or the signal's reason
 */
export async function call(attempt: Attempt, wanted: HttpCall): Promise<Upgraded | HttpAnswer> {
  const { config, addr, signal } = attempt;
  const { timeoutMs, explain = (reason) => reason } = wanted;
  signal.throwIfAborted();
  const request = startRequest(attempt, wanted);
  const { promise: answered, resolve, reject } = Promise.withResolvers<Upgraded | HttpAnswer>();
  const fail = (error: unknown): void =>
    reject(ConsensusError.is(error) ? error : new UnreachableError(addr, explain(reasonOf(error)), error));
  request.on('error', fail);
  request.on('response', (response) => readAnswer(addr, response).then(resolve, fail));
  request.on('upgrade', (answer, socket, head) => {
    socket.unshift(head);
    resolve({ socket, headers: answer.headers });
  });
  const check = 'check the DNS server, firewalls and routes, or whether the process hangs';
  const outOfTime = new Error(`no answer within ${timeoutMs} ms (connectTimeoutMs); ${check}`);
  const timer = config.timers.setTimer(timeoutMs, () => fail(outOfTime));
  try {
    return await abortable(answered, signal);
  } catch (error) {
    request.destroy();
    throw error;
  } finally {
    timer.cancel();
  }
}

/** Sends the request as soon as it is sure who is there. */
function startRequest({ config, addr, expected }: Attempt, { method, route, headers }: HttpCall): ClientRequest {
  const { tls, authToken, prefix, connectTimeoutMs } = config;
  const address = parseAddress(addr);
  if (address === null) {
    throw new UnreachableError(addr, `the address ${addressProblem(addr)}`);
  }
  const options = {
    lookup: lookUpOnce,
    // Node.js gives each but the last address of a name 250 ms, which a peer on another continent can't meet: it would
    // never be reached where its name also has an IPv6 address without a route.
    autoSelectFamilyAttemptTimeout: Math.max(10, Math.ceil(connectTimeoutMs / 4)),
    ...(typeof tls === 'function' ? tls() : tls),
    ...address,
    method,
    path: prefix + route,
    agent: false,
    headers: { ...nodeHeaders(config), ...headers, ...bearerHeaders(authToken) },
  };
  const request = (tls === undefined ? http : https()).request(options);
  request.setNoDelay(true);
  request.setSocketKeepAlive(true, KEEP_ALIVE_DELAY_MS);
  request.once('socket', (socket) => {
    // The request waits for the same event, and must come after this.
    socket.prependOnceListener(tls === undefined ? 'connect' : 'secureConnect', () => {
      try {
        requireCallee(socket, config, expected);
      } catch (error) {
        request.destroy(toUnreachable(addr, error));
      }
    });
  });
  return request.end();
}

async function readAnswer(addr: string, response: IncomingMessage): Promise<HttpAnswer> {
  const chunks: Buffer[] = [];
  let bytes = 0;
  for await (const chunk of response as AsyncIterable<Buffer>) {
    bytes += chunk.byteLength;
    if (bytes > ANSWER_BYTES_MAX) {
      throw new ProtocolError(`${addr} answered with more than ${ANSWER_BYTES_MAX} bytes: that is no node`);
    }
    chunks.push(chunk);
  }
  return { status: response.statusCode ?? 0, headers: response.headers, body: Buffer.concat(chunks) };
}

/** Whether the answer comes from a node of ours at all, rather than from something in between. */
export function isOurs({ headers }: HttpAnswer): boolean {
  return headers[HEADERS.protocol] !== undefined;
}

/** Any web server may answer 401. That of a node has none of our headers, but its body names the code. */
export function isCredentialRefused({ status, body }: HttpAnswer): boolean {
  return status === 401 && parseFailure(body)?.code === 'UNAUTHENTICATED';
}

/** Returns the error that an answer stands for. */
export function errorOf(answer: HttpAnswer, { addr, config }: Attempt): ConsensusError {
  const { status } = answer;
  if (isCredentialRefused(answer)) {
    const cure = config.authToken === undefined ? TRUST_CURE : 'the tokens differ; give both sides the same authToken';
    return new UnauthenticatedError(`${addr} refused the credential (401): ${cure}`);
  }
  const failure = isOurs(answer) ? parseFailure(answer.body) : null;
  if (failure !== null) {
    return fromRemoteFailure(failure, { peerAddr: addr, mayHaveAppended: false });
  }
  return new UnreachableError(addr, STATUS_REASONS[status] ?? `something else answers there (HTTP ${status})`);
}

/** Returns `null` for what no node of ours would write. */
function parseFailure(body: Buffer): RemoteFailure | null {
  try {
    return validate(remoteFailure, JSON.parse(body.toString('utf8')));
  } catch {
    return null;
  }
}
