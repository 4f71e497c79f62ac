/** The network port over HTTP: the side that is called. A plain request handler that mounts in any Node.js server. */
import type { IncomingMessage, Server, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import { encodeIntroduction } from '../../codec/introduction-bytes.ts';
import { toRemoteFailure } from '../../codec/remote-error.ts';
import type { NodeId } from '../../core/ids.ts';
import { ConsensusError, ProtocolError } from '../../errors.ts';
import type { InboundHandler } from '../../ports/network.ts';
import { isClientId } from '../../ports/network.ts';
import { http } from '../../system/node-http.ts';
import type { RaftServiceConfig, RaftServiceOptions, RaftServiceTarget } from './options.ts';
import { resolveServiceOptions } from './options.ts';
import { PeerStreams } from './peer-streams.ts';
import type { HttpHeaders } from './refusal.ts';
import { HttpRefusal, toRefusal } from './refusal.ts';
import { ServerStream } from './server-stream.ts';
import type { RaftServiceStats } from './service-report.ts';
import { ServiceReport } from './service-report.ts';
import type { CertifiedNode } from './trust.ts';
import { requireCaller, requireMatch } from './trust.ts';
import { listenForUpgrades, serverOf } from './upgrade-listener.ts';
import {
  callerFromHeaders,
  envelopeFromHeaders,
  HEADERS,
  KEEP_ALIVE_DELAY_MS,
  NO_STREAM,
  nodeHeaders,
  ROUTES,
  requireProtocol,
  STREAM_PROTOCOL,
} from './wire.ts';

/** A request handler for `node:http`, with what else a server may need. */
export interface RaftService {
  /**
   * Serves a request. With `next` (Express, Connect) requests that are not for this service are passed on; without it
   * they get a 404.
   */
  (request: IncomingMessage, response: ServerResponse, next?: (error?: unknown) => void): void;
  /** Whether a request is for this service, by its path. */
  handles(request: IncomingMessage): boolean;
  /** Listens for the binary stream on a server. Not needed where requests come through `node:http`: see `raftService`. */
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
  const service = new HttpService(target, resolveServiceOptions(options, target));
  return Object.assign(service.handle.bind(service), {
    handles: (request: IncomingMessage) => service.handles(request),
    attach: (server: Server) => service.attach(server),
    stats: () => service.report.stats(service.streams.size),
    close: async () => service.close(),
  });
}

class HttpService {
  readonly report: ServiceReport;
  readonly streams: PeerStreams;
  readonly #config: RaftServiceConfig;
  readonly #target: RaftServiceTarget;
  /** The servers whose upgrades are listened for, each with what ends that. */
  readonly #servers = new Map<Server, () => void>();
  readonly #closing = new AbortController();

  constructor(target: RaftServiceTarget, config: RaftServiceConfig) {
    this.#config = config;
    this.#target = target;
    this.report = new ServiceReport(config);
    this.streams = new PeerStreams(config, this.report);
    target.shutdownSignal?.addEventListener('abort', () => this.close(), { once: true });
  }

  handles(request: IncomingMessage): boolean {
    return this.#routeOf(request) !== null;
  }

  handle(request: IncomingMessage, response: ServerResponse, next?: () => void): void {
    const route = this.#routeOf(request);
    if (route === null && typeof next === 'function') {
      next();
      return;
    }
    const type = { 'content-type': 'application/octet-stream' };
    this.#introduce(request, route).then(
      (introduction) => send(response, 200, { ...this.#headers, ...type }, introduction),
      (error: unknown) => this.#refuse(request, response, error),
    );
  }

  attach(server: Server): void {
    if (this.#servers.has(server)) {
      return;
    }
    const stopListening = listenForUpgrades(server, {
      handles: (request) => this.#routeOf(request) === ROUTES.stream,
      onUpgrade: (request, socket, head) => this.#onUpgrade(request, socket, head),
    });
    this.#servers.set(server, stopListening);
  }

  close(): void {
    if (this.#closing.signal.aborted) {
      return;
    }
    this.#closing.abort(new ConsensusError('UNREACHABLE', 'the node is stopping'));
    for (const stopListening of this.#servers.values()) {
      stopListening();
    }
    this.streams.close();
  }

  /** Says who this node is, to those whom it talks to. */
  async #introduce(request: IncomingMessage, route: string | null): Promise<Uint8Array> {
    if (route === null) {
      throw new HttpRefusal('no-such-endpoint', new ProtocolError('there is no such endpoint'));
    }
    const certified = requireCaller(request, this.#config);
    const allow = route === ROUTES.stream ? 'GET' : 'POST';
    if (request.method !== allow) {
      const error = new ProtocolError(`only ${allow} is possible here, not ${request.method}`);
      throw new HttpRefusal('no-such-endpoint', error, 405, { allow });
    }
    if (route === ROUTES.stream) {
      const where = request.headers.upgrade === undefined ? 'something on the way took it out' : 'call attach(server)';
      throw new HttpRefusal('no-such-endpoint', new ProtocolError(`no upgrade arrived here: ${where}`), NO_STREAM);
    }
    const { protocolMax } = requireProtocol(request.headers);
    const caller = callerFromHeaders(request.headers);
    const inbound = this.#inboundFor(certified, caller?.nodeId ?? null);
    const server = serverOf(request);
    if (server !== null) {
      this.attach(server);
    }
    if (caller !== null) {
      await inbound.callBack(caller, { signal: this.#closing.signal });
    }
    return encodeIntroduction(inbound.introduce(), protocolMax);
  }

  #onUpgrade(request: IncomingMessage, socket: Duplex, head: Buffer): void {
    // From here on nobody else listens; an error must not end the process.
    socket.on('error', () => socket.destroy());
    try {
      this.#openStream(request, socket, head);
    } catch (error) {
      const response = new http.ServerResponse(request);
      // A server upgrades the sockets that it accepted.
      response.assignSocket(socket as Socket);
      response.on('finish', () => socket.end(() => socket.destroy()));
      this.#refuse(request, response, error);
    }
  }

  #openStream(request: IncomingMessage, socket: Duplex, head: Buffer): void {
    const { method, httpVersion, headers } = request;
    const certified = requireCaller(request, this.#config);
    if (method !== 'GET' || httpVersion !== '1.1' || headers.upgrade?.toLowerCase() !== STREAM_PROTOCOL) {
      throw new ProtocolError(`only a GET of HTTP/1.1 that upgrades to ${STREAM_PROTOCOL} is possible here`);
    }
    requireProtocol(headers);
    const envelope = headers[HEADERS.to] === undefined ? null : envelopeFromHeaders(headers);
    const inbound = this.#inboundFor(certified, envelope?.from ?? null);
    const agreed = { upgrade: STREAM_PROTOCOL, connection: 'Upgrade', ...this.#headers };
    const lines = Object.entries(agreed).map(([name, value]) => `${name}: ${value}\r\n`);
    const agreement = `HTTP/1.1 101 Switching Protocols\r\n${lines.join('')}\r\n`;
    if (envelope === null) {
      // Somebody who only asks whether upgrades arrive.
      socket.end(agreement);
      return;
    }
    inbound.admit(envelope);
    this.streams.makeRoomFor(envelope.from);
    socket.write(agreement);
    socket.unshift(head);
    tune(request.socket);
    this.streams.add(new ServerStream({ streams: this.streams, inbound, from: envelope.from, request, socket }));
  }

  /**
   * The node, for somebody who speaks for `from`: any certificate of the cluster is good for a client, which is none.
   * @throws PeerRefusedError when the certificate was made for another node
   */
  #inboundFor(certified: CertifiedNode | null, from: NodeId | null): InboundHandler {
    const { inbound = null } = this.#target;
    if (inbound === null || this.#closing.signal.aborted) {
      throw new ConsensusError('UNREACHABLE', 'the node is starting or stopping; retry later');
    }
    const nodeId = from !== null && isClientId(from) ? null : from;
    requireMatch(certified, { clusterName: inbound.identity().clusterName, nodeId });
    return inbound;
  }

  get #headers(): HttpHeaders {
    return { ...nodeHeaders(this.#config), 'cache-control': 'no-store' };
  }

  #refuse(request: IncomingMessage, response: ServerResponse, error: unknown): void {
    const refusal = toRefusal(error);
    this.report.onRefused(refusal, request);
    // Strangers learn nothing about this node.
    const known = refusal.kind === 'unauthenticated' ? { 'www-authenticate': 'Bearer' } : this.#headers;
    const headers = { ...known, ...refusal.headers, 'content-type': 'application/json' };
    send(response, refusal.status, headers, Buffer.from(JSON.stringify(toRemoteFailure(refusal.error))));
  }

  /** What follows the prefix, if it is an endpoint. */
  #routeOf(request: IncomingMessage): string | null {
    // Express shortens `url` below the path of a mount.
    const { originalUrl } = request as { readonly originalUrl?: unknown };
    const url = typeof originalUrl === 'string' ? originalUrl : (request.url ?? '');
    const [path] = url.split('?', 1);
    return Object.values(ROUTES).find((route) => path === this.#config.prefix + route) ?? null;
  }
}

function send(response: ServerResponse, status: number, headers: HttpHeaders, body: Uint8Array): void {
  // Middleware that watches the time may have answered already.
  if (response.headersSent || response.writableEnded) {
    return;
  }
  // Requests come one to a connection, and what they carry besides is not read.
  response.writeHead(status, { ...headers, 'content-length': String(body.byteLength), connection: 'close' });
  response.end(body);
}

function tune(socket: Socket): void {
  socket.setTimeout(0);
  socket.setNoDelay(true);
  socket.setKeepAlive(true, KEEP_ALIVE_DELAY_MS);
  // A peer that stays connected must not keep a process alive that has nothing else to do.
  socket.unref();
}
