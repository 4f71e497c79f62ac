/** The client of the command lines for the HTTP operations endpoints of a running node. */
import { type Agent, request as httpRequest, type IncomingMessage } from 'node:http';
import { request as httpsRequest, type RequestOptions } from 'node:https';
import { json } from 'node:stream/consumers';
import { withPartialChains } from '../../adapters/network/http/partial-chains.ts';
import {
  callWithToken,
  singleConnection,
  type TokenReply,
  type TokenStep,
} from '../../adapters/network/http/proof-client.ts';
import { ConsensusError, ERROR_CODES, IndeterminateError, UnreachableError } from '../../base/errors.ts';
import { isError } from '../../base/realm.ts';
import type { ClusterStatus } from '../../node/service/cluster-status.ts';
import type { Connection } from '../connection.ts';

/** The default idle timeout. A timeout is needed because a paused process accepts connections but never responds. */
export const IDLE_TIMEOUT_MS = 10_000;

/**
 * How much longer than an action's timeout the client waits. The node's own timeout error has more detail, so it should
 * arrive first.
 */
const TIMEOUT_MARGIN_MS = 2000;

/** How long a node may stay silent while it sends a backup. */
const DOWNLOAD_IDLE_MS = 60_000;

/** The largest delay that `setTimeout` supports. */
const MAX_DELAY_MS = 2 ** 31 - 1;

export interface NodeRequest {
  /** The request body. If it is set, the method is POST. */
  readonly body?: string;
  /** How long the node may stay silent, in ms. 0 disables the timeout. */
  readonly idleTimeoutMs?: number;
  readonly signal?: AbortSignal;
}

interface Credentials {
  readonly token: string | null;
  readonly certificates: RequestOptions;
}

/** One of the HTTP requests of a call. */
interface HttpRequest extends NodeRequest, Partial<Pick<TokenStep, 'headers' | 'checkSocket'>> {
  /** Without an agent, the request has a connection of its own. */
  readonly agent?: Agent;
}

export class OperationsClient {
  /**
   * True once a status has shown that the node is a host of many Raft groups. The endpoints then refer to the
   * catalogue, the Raft group that lists the other groups. `runAction` always fetches a status, so this field is up to
   * date after any action.
   */
  isCatalogue = false;
  protected readonly url: URL;
  readonly #credentials: Credentials;
  readonly #signal: AbortSignal;

  /** Does not connect yet. `signal` aborts every request. */
  constructor({ url, token, certificates }: Connection, signal: AbortSignal) {
    this.url = url;
    this.#credentials = { token, certificates: withPartialChains(certificates) };
    this.#signal = signal;
  }

  /**
   * Runs an action on the node, which forwards it to the leader if necessary, and returns its result.
   * @throws IndeterminateError if the request was sent but no response arrived
   */
  async runAction(name: string, request: object, timeoutMs?: number): Promise<unknown> {
    return await this.#act(name, request, timeoutMs, json);
  }

  /** Requests a backup from the node, and passes its bytes to `store`, with their total number if the node states it. */
  async downloadBackup(
    request: object,
    store: (chunks: AsyncIterable<Uint8Array>, sizeBytes: number | null) => Promise<void>,
  ): Promise<void> {
    const { host } = this.url;
    const receive = async (response: IncomingMessage): Promise<void> => {
      const sizeBytes = Number(response.headers['content-length']);
      await store(downloadedChunks(response, host), Number.isSafeInteger(sizeBytes) ? sizeBytes : null);
    };
    await this.#act('backup', request, undefined, receive).catch((error: unknown) => {
      // Unlike the other actions, this one changes nothing that the caller would have to check.
      const isUnanswered = ConsensusError.is(error) && error.code === 'INDETERMINATE';
      throw isUnanswered ? new UnreachableError(host, 'it did not send its backup: repeat the command') : error;
    });
  }

  /** Sends an action, and passes the response to `read`. Fails if the node stops responding before that. */
  async #act<T>(
    name: string,
    request: object,
    timeoutMs: number | undefined,
    read: (response: IncomingMessage) => Promise<T>,
  ): Promise<T> {
    const waitMs = (timeoutMs ?? Number.POSITIVE_INFINITY) + TIMEOUT_MARGIN_MS;
    const limitMs = Math.min(waitMs, MAX_DELAY_MS);
    // Check that the node responds. A paused node would otherwise run the action when it resumes, possibly hours later.
    await this.statusAt(this.url, { idleTimeoutMs: Math.min(limitMs, IDLE_TIMEOUT_MS) });
    const controller = new AbortController();
    const signal = AbortSignal.any([controller.signal, this.#signal]);
    const abort = (reason: string): void => controller.abort(new Error(reason));
    const deadline = setTimeout(() => abort(`no response within ${limitMs} ms`), limitMs);
    // Without `timeoutMs`, the node's own timeout applies, which is not known here. Keep waiting as long as the node
    // answers status requests.
    const livenessCheck = setInterval(() => {
      this.statusAt(this.url, { signal }).catch(() => abort('the node stopped responding'));
    }, IDLE_TIMEOUT_MS);
    try {
      const body = JSON.stringify({ ...request, timeoutMs });
      const response = await this.send(this.url, `actions/${name}`, { body, idleTimeoutMs: 0, signal });
      // A download may saturate the network, and so delay the status of a healthy node.
      clearInterval(livenessCheck);
      return await read(response);
    } finally {
      clearTimeout(deadline);
      clearInterval(livenessCheck);
      controller.abort();
    }
  }

  protected async statusAt(url: URL, request: NodeRequest): Promise<ClusterStatus> {
    // Safe: the node serializes this type.
    const status = (await json(await this.send(url, 'status', request))) as ClusterStatus;
    this.isCatalogue ||= status.isCatalogue === true;
    return status;
  }

  /** Resolves with the response if its status is 2xx, and otherwise throws the error that it contains. */
  protected async send(url: URL, path: string, request: NodeRequest): Promise<IncomingMessage> {
    const response = await this.#call(url, path, request).catch((error: unknown) => {
      if (isTokenWithheld(error)) {
        throw error;
      }
      const reason: unknown = request.signal?.reason ?? error;
      const cause = isError(reason) ? reason.message : String(reason);
      if (request.body !== undefined) {
        throw new IndeterminateError(`${url.host} may still run the action (${cause}): check with the status command`);
      }
      throw ConsensusError.is(error)
        ? error
        : new UnreachableError(url.host, `${cause.trim()}; ${connectionHint(url, reason)}`);
    });
    const { statusCode = 500 } = response;
    if (statusCode >= 200 && statusCode < 300) {
      return response;
    }
    // Safe: every field is optional, for responses that come from another server.
    const { error } = (await json(response).catch(() => ({}))) as { error?: { code?: string; message?: string } };
    if (error?.code === 'NO_CLUSTER') {
      // The node's own advice is for programs, and begins with creating a cluster.
      const advice = 'pass the address of a member as --url';
      throw new ResponseError(error.code, `${url.host}: this node belongs to no cluster: ${advice}`);
    }
    const message = error?.message ?? `HTTP status ${statusCode}; check that this is a zlayer-consensus node`;
    const hasToken = this.#credentials.token !== null;
    const hint = statusCode === 404 ? missingActionHint(path) : authorizationHint(statusCode, hasToken);
    const text = `${url.host}: ${message}${hint}`;
    throw isErrorCode(error?.code) ? new ResponseError(error.code, text) : new HttpStatusError(statusCode, text);
  }

  /** Sends a request, with the proof of the token if there is one. */
  async #call(url: URL, path: string, request: NodeRequest): Promise<IncomingMessage> {
    const { token } = this.#credentials;
    if (token === null) {
      return await this.#request(url, path, request);
    }
    const { body, ...limits } = request;
    const agent = singleConnection(url.protocol === 'https:');
    const send = async ({ isHello, ...step }: TokenStep): Promise<TokenReply & { response: IncomingMessage }> => {
      const sent = { ...step, ...(step.checkSocket === undefined && { agent }), ...(isHello ? limits : request) };
      const response = await this.#request(url, isHello ? 'status' : path, sent);
      // Reading the response to its end frees the connection for the next step.
      return {
        response,
        status: response.statusCode ?? 500,
        headers: response.headers,
        discard: () => response.resume(),
      };
    };
    try {
      const { reply } = await callWithToken({
        token,
        addr: url.host,
        method: methodOf(request),
        route: `/${path}`,
        headers: {},
        body,
        isLikeNode,
        send,
      });
      return reply.response.once('close', () => agent.destroy());
    } catch (error) {
      agent.destroy();
      throw error;
    }
  }

  /** Sends one request. It uses `node:http`, because `fetch` cannot send a client certificate. */
  #request(url: URL, path: string, request: HttpRequest): Promise<IncomingMessage> {
    const { body, idleTimeoutMs = IDLE_TIMEOUT_MS, signal = this.#signal } = request;
    const { headers = {}, agent = false, checkSocket } = request;
    const isTls = url.protocol === 'https:';
    const send = isTls ? httpsRequest : httpRequest;
    const options = { ...this.#credentials.certificates, method: methodOf(request), headers, signal, agent };
    return new Promise((resolve, reject) => {
      const call = send(new URL(`/raft/${path}`, url), { ...options, timeout: idleTimeoutMs }, resolve);
      call.once('socket', (socket) => {
        // Node.js sends the request when this event fires, so the check must run first.
        socket.prependOnceListener(isTls ? 'secureConnect' : 'connect', () => {
          try {
            checkSocket?.(socket);
          } catch (error) {
            reject(error);
            call.destroy();
          }
        });
      });
      call.on('timeout', () => call.destroy(new Error(`no response within ${idleTimeoutMs} ms`)));
      call.on('error', reject);
      call.end(body);
    });
  }
}

/** A failure whose response has no error code. */
export class HttpStatusError extends Error {
  readonly statusCode: number;

  constructor(statusCode: number, message: string) {
    super(message);
    this.statusCode = statusCode;
  }
}

/** Yields the body of a response. The time limit runs only while the caller waits, because its disk may be slow. */
async function* downloadedChunks(response: IncomingMessage, host: string): AsyncGenerator<Uint8Array, void> {
  const startTimer = (): NodeJS.Timeout =>
    setTimeout(() => response.destroy(new Error(`no data for ${DOWNLOAD_IDLE_MS} ms`)), DOWNLOAD_IDLE_MS);
  let timer = startTimer();
  try {
    for await (const chunk of response) {
      clearTimeout(timer);
      yield chunk;
      timer = startTimer();
    }
  } catch (error) {
    const advice = "see the node's log, and repeat the command";
    throw new UnreachableError(host, `the transfer broke off (${isError(error) ? error.message : error}): ${advice}`);
  } finally {
    clearTimeout(timer);
  }
}

/** True if a node has not proved the token, and was therefore sent no request. The error names the remedy. */
export function isTokenWithheld(error: unknown): boolean {
  return ConsensusError.is(error) && error.code === 'UNAUTHENTICATED';
}

function methodOf({ body }: NodeRequest): string {
  return body === undefined ? 'GET' : 'POST';
}

/** True for the responses of a node to a request for its status whose `authorization` it does not understand. */
function isLikeNode({ status, headers }: TokenReply): boolean {
  return [200, 401, 403].includes(status) && headers['content-type'] === 'application/json';
}

/** A node with TLS closes a plain connection, or one whose certificate it does not trust, without a message. */
function connectionHint({ protocol }: URL, error: unknown): string {
  const code = isError(error) && 'code' in error ? String(error.code) : '';
  if (code === 'ECONNRESET') {
    return protocol === 'https:'
      ? 'the node may have refused the certificate in --cert: see its log'
      : 'if the node uses TLS, pass a --url that starts with https://';
  }
  if (code.endsWith('CERTIFICATE_REQUIRED')) {
    return 'pass --cert and --key';
  }
  const isUntrusted = /SELF_SIGNED|^UNABLE_TO_(GET_ISSUER|VERIFY_LEAF)/.test(code);
  return isUntrusted ? "pass the nodes' authority with --ca" : 'use the URL of a running node';
}

function missingActionHint(path: string): string {
  if (/Tables|Rows/.test(path)) {
    return ': the node has no declared tables, or runs a release before 0.12. Use `query`, or `inspect --state`';
  }
  if (path.endsWith('callCommands')) {
    return ': the node has no typed commands, or runs a release before 0.12';
  }
  return /Timer|Effect|DeadLetter/.test(path) ? ': the node has no typed commands' : '';
}

/** Nodes do not reveal why they reject a credential, so the hint is derived from what was sent. */
function authorizationHint(statusCode: number, hasToken: boolean): string {
  if (statusCode === 401) {
    return hasToken
      ? ': the node does not accept the token in --token-file'
      : ': pass --token-file, or --cert and --key';
  }
  if (statusCode === 403) {
    return hasToken
      ? ''
      : ': access is read-only without a token; configure an authToken on the nodes and pass it with --token-file';
  }
  return '';
}

function isErrorCode(code: string | undefined): code is keyof typeof ERROR_CODES {
  return code !== undefined && Object.hasOwn(ERROR_CODES, code);
}

/** An error that a node has sent over HTTP. It has only the code and the message, which are all that is printed. */
export class ResponseError extends Error {
  readonly code: string;

  constructor(code: string, message: string) {
    super(message);
    this.code = code;
  }
}
