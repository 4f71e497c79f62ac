/** This side of the network over HTTP is called. It is a plain request handler that mounts in any Node.js server. */
import type { IncomingMessage, Server, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import { ConsensusError, ProtocolError } from '../../base/errors.ts';
import { toRemoteFailure } from '../../codec/remote-error.ts';
import { isClientId } from '../../ports/network.ts';
import { http } from '../../system/node-http.ts';
import { answerGreeting } from './handshake.ts';
import { acceptStream } from './open-stream.ts';
import {
  type RaftServiceConfig,
  type RaftServiceOptions,
  type RaftServiceTarget,
  resolveServiceOptions,
} from './options.ts';
import { PeerStreams } from './peer-streams.ts';
import { type HttpHeaders, HttpRefusal } from './rejection.ts';
import type { RaftServiceStats } from './service-report.ts';
import { type NodeFor, requireCaller, requireMatch } from './trust.ts';
import { listenForUpgrades, serverOf, type UpgradeService } from './upgrade-listener.ts';
import { NO_STREAM, nodeHeaders, ROUTES } from './wire.ts';

/** A request handler for `node:http`, with what else a server may need. */
export interface RaftService {
  /**
   * Serves a request. With `next` (Express, Connect) requests that are not for this service are passed on; without it
   * they get a 404.
   */
  (request: IncomingMessage, response: ServerResponse, next?: (error?: unknown) => void): void;
  /** Whether a request is for this service, by its path. */
  handles(request: IncomingMessage): boolean;
  /** Listens for streams on a server. It is not needed where requests come through `node:http`: see `raftService`. */
  attach(server: Server): void;
  /** What came in so far. */
  stats(): RaftServiceStats;
  /** Ends the streams of peers and serves no more. Call it before `server.close()`, which waits for them otherwise. */
  close(): Promise<void>;
}

/**
 * Serves what the `HttpNetwork` of other nodes calls:
 *
 * ```ts
 * createServer(raftService(node.raft, { authToken })).listen(9000);                      // node:http
 * app.use(raftService(node.raft));                                                       // Express
 * app.addHook('onRequest', (request, reply, done) => {                                   // Fastify
 *   if (!raft.handles(request.raw)) return done();
 *   reply.hijack();
 *   raft(request.raw, reply.raw);
 * });
 * app.all('/raft/*', (c) => { raft(c.env.incoming, c.env.outgoing); return RESPONSE_ALREADY_SENT; });   // Hono
 * ```
 *
 * The binary stream needs no further line: with the first request the service finds the server it is mounted in and
 * takes its upgrades there, whoever else listens. Upgrades that are for nobody are served as plain requests, as before.
 *
 * @throws ConfigError naming every option that is wrong
 */
export function raftService(target: RaftServiceTarget, options: RaftServiceOptions = {}): RaftService {
  const { handle, handles, attach, stats, close } = new HttpService(target, resolveServiceOptions(options, target));
  return Object.assign(handle, { handles, attach, stats, close });
}

class HttpService {
  readonly #config: RaftServiceConfig;
  readonly #target: RaftServiceTarget;
  readonly #streams: PeerStreams;
  readonly #closing = new AbortController();
  readonly #upgrades: UpgradeService = {
    handles: (request) => this.#routeOf(request) === ROUTES.stream,
    onUpgrade: (request, socket, head) => this.#onUpgrade(request, socket, head),
    signal: this.#closing.signal,
  };

  constructor(target: RaftServiceTarget, config: RaftServiceConfig) {
    this.#config = config;
    this.#target = target;
    this.#streams = new PeerStreams(config);
    target.shutdownSignal?.addEventListener('abort', () => void this.close(), { once: true });
  }

  readonly handles = (request: IncomingMessage): boolean => this.#routeOf(request) !== null;
  readonly attach = (server: Server): void => listenForUpgrades(server, this.#upgrades);
  readonly stats = (): RaftServiceStats => this.#streams.report.stats(this.#streams.size);

  readonly handle = (request: IncomingMessage, response: ServerResponse, next?: () => void): void => {
    if (typeof next === 'function' && !this.handles(request)) {
      next();
      return;
    }
    const headers = { ...nodeHeaders(this.#config), 'content-type': 'application/octet-stream' };
    this.#onRequest(request).then(
      (introduction) => send(response, 200, headers, introduction),
      (error: unknown) => this.#refuse(request, response, error),
    );
  };

  readonly close = async (): Promise<void> => {
    this.#closing.abort(new ConsensusError('UNREACHABLE', 'the node is stopping'));
    this.#streams.close();
  };

  /** Of plain requests, only a handshake is served. */
  async #onRequest(request: IncomingMessage): Promise<Uint8Array> {
    const route = this.#routeOf(request);
    if (route === null) {
      throw new HttpRefusal('no-such-endpoint', new ProtocolError('there is no such endpoint'));
    }
    const nodeFor = this.#authenticate(request);
    const allow = route === ROUTES.stream ? 'GET' : 'POST';
    if (request.method !== allow) {
      const error = new ProtocolError(`only ${allow} is possible here, not ${request.method}`);
      throw new HttpRefusal('no-such-endpoint', error, 405, { allow });
    }
    if (route === ROUTES.stream) {
      if (this.#closing.signal.aborted) {
        throw notServing();
      }
      const where = request.headers.upgrade === undefined ? 'something on the way took it out' : 'call attach(server)';
      throw new HttpRefusal('no-such-endpoint', new ProtocolError(`no upgrade arrived here: ${where}`), NO_STREAM);
    }
    listenForUpgrades(serverOf(request), this.#upgrades);
    return await answerGreeting(request.headers, nodeFor, this.#closing.signal);
  }

  #onUpgrade(request: IncomingMessage, socket: Duplex, head: Buffer): void {
    // From here on nobody else listens; an error must not end the process.
    socket.on('error', () => socket.destroy());
    try {
      socket.unshift(head);
      acceptStream(request, socket, this.#authenticate(request), this.#streams);
    } catch (error) {
      const response = new http.ServerResponse(request);
      // A cast: a server upgrades the sockets that it accepted.
      response.assignSocket(socket as Socket);
      response.on('finish', () => socket.end(() => socket.destroy()));
      this.#refuse(request, response, error);
    }
  }

  /** Checks the credential at once, and whom it may speak for as soon as the request has said that. */
  #authenticate(request: IncomingMessage): NodeFor {
    const certified = requireCaller(request, this.#config);
    return (from) => {
      const { inbound = null } = this.#target;
      if (inbound === null || this.#closing.signal.aborted) {
        throw notServing();
      }
      // A client is no node: any certificate of the cluster is good for it.
      const nodeId = from !== null && isClientId(from) ? null : from;
      requireMatch(certified, { clusterName: inbound.identity().clusterName, nodeId });
      return inbound;
    };
  }

  #refuse(request: IncomingMessage, response: ServerResponse, error: unknown): void {
    const refusal = this.#streams.report.onRefused(error, request);
    // Strangers learn nothing about this node.
    const known = refusal.kind === 'unauthenticated' ? { 'www-authenticate': 'Bearer' } : nodeHeaders(this.#config);
    const headers = { ...known, ...refusal.headers, 'content-type': 'application/json' };
    send(response, refusal.status, headers, Buffer.from(JSON.stringify(toRemoteFailure(refusal.error))));
  }

  /** Returns what follows the prefix, if it is an endpoint. */
  #routeOf(request: IncomingMessage): string | null {
    // Express shortens `url` below the path of a mount.
    const { originalUrl } = request as { readonly originalUrl?: unknown };
    const url = typeof originalUrl === 'string' ? originalUrl : (request.url ?? '');
    const [path] = url.split('?', 1);
    return Object.values(ROUTES).find((route) => path === this.#config.prefix + route) ?? null;
  }
}

function notServing(): ConsensusError {
  return new ConsensusError('UNREACHABLE', 'the node is starting or stopping; retry later');
}

function send(response: ServerResponse, status: number, headers: HttpHeaders, body: Uint8Array): void {
  // Middleware that watches the time may have answered already.
  if (response.headersSent || response.writableEnded) {
    return;
  }
  // Requests come one to a connection, and what they carry besides is not read.
  const always = { 'cache-control': 'no-store', 'content-length': String(body.byteLength), connection: 'close' };
  response.writeHead(status, { ...headers, ...always });
  response.end(body);
}
