/** A client listener that serves gRPC and HTTP on the same port, as etcd does. */
import { once } from 'node:events';
import { createServer as createHttpServer } from 'node:http';
import { createServer as createHttp2Server, type ServerHttp2Session } from 'node:http2';
import { createServer, isIPv6, type Server as NetServer, type Socket } from 'node:net';
import { createServer as createSecureServer, type TlsOptions } from 'node:tls';
import { type HttpListener, serveHttp2 } from '../http/exchange.ts';
import { type Accept, ServerStream } from './http2-stream.ts';

export interface ClientPortOptions {
  readonly host: string;
  /** 0 picks a free port. */
  readonly port: number;
  readonly tls?: TlsOptions | undefined;
}

export interface ClientPort {
  /** `host:port`. */
  readonly address: string;
  /** Stops accepting connections and sends GOAWAY. Calls in flight continue. */
  drain(): void;
  /** Closes all connections. */
  close(): void;
}

/** Without TCP keep-alive, the connection and idle watches of a client whose machine died would never be freed. */
const SOCKET_OPTIONS = { noDelay: true, keepAlive: true, keepAliveInitialDelay: 30_000 };

/**
 * Like etcd, keeps idle connections open. Python's clients neither follow the `Keep-Alive` header nor resend a POST, so
 * one that is sent just as the server closes the connection would fail.
 */
const HTTP_OPTIONS = { keepAliveTimeout: 0 };

const HTTP2_OPTIONS = {
  // Each watch call occupies a stream. Beyond the limit, clients queue their calls or open another connection.
  settings: { maxConcurrentStreams: 16_384, initialWindowSize: 8 * 1024 * 1024 },
  // By default, Node.js closes a connection, including its watches, after a burst of 1,000 cancelled requests. One
  // election can cause that many.
  streamResetBurst: 100_000,
  streamResetRate: 10_000,
  // The megabytes of unsent responses above which new calls are rejected. One large range exceeds the default of 10.
  maxSessionMemory: 2048,
};

/** Every HTTP/2 connection starts with `PRI * HTTP/2.0`. No HTTP/1.1 method starts with these bytes. */
const HTTP2_PREFACE = Buffer.from('PRI');

/** Prefers h2, as etcd does: a proxy offers both protocols and then sends gRPC over the one that was chosen. */
function chooseProtocol({ protocols }: { readonly protocols: readonly string[] }): string | undefined {
  return ['h2', 'http/1.1'].find((protocol) => protocols.includes(protocol));
}

/** Resolves when the port is listening. */
export async function openClientPort(
  { host, port, tls }: ClientPortOptions,
  accept: Accept,
  onRequest: HttpListener,
): Promise<ClientPort> {
  const http = createHttpServer(HTTP_OPTIONS, onRequest);
  const http2 = createHttp2Server(HTTP2_OPTIONS);
  const sessions = new Set<ServerHttp2Session>();
  http2.on('stream', (stream, headers) => {
    if (headers['content-type']?.startsWith('application/grpc') === true) {
      ServerStream.serve(stream, headers, accept);
    } else {
      serveHttp2(stream, headers, onRequest);
    }
  });
  http2.on('session', (session) => {
    sessions.add(session);
    session.once('close', () => sessions.delete(session));
  });
  // A protocol error closes that client's session; nothing else needs to be done.
  http2.on('sessionError', () => undefined);
  const sockets = new Set<Socket>();
  const serve = (socket: Socket): void => {
    sockets.add(socket);
    socket.once('close', () => sockets.delete(socket));
    // Handles a disconnect before the protocol is known. Afterwards, the HTTP servers add their own listeners.
    socket.on('error', () => socket.destroy());
    socket.once('readable', () => {
      const chunk: Buffer | null = socket.read();
      if (chunk === null) {
        socket.destroy();
        return;
      }
      socket.unshift(chunk);
      if (chunk.subarray(0, HTTP2_PREFACE.byteLength).equals(HTTP2_PREFACE)) {
        http2.emit('connection', socket);
      } else {
        http.emit('connection', socket);
      }
    });
  };
  const server: NetServer =
    tls === undefined
      ? createServer(SOCKET_OPTIONS, serve)
      : createSecureServer({ ...tls, ...SOCKET_OPTIONS, ALPNCallback: chooseProtocol }, serve);
  await once(server.listen({ host, port, exclusive: true }), 'listening');
  const bound = server.address();
  const boundPort = typeof bound === 'object' && bound !== null ? bound.port : port;
  return {
    address: `${isIPv6(host) ? `[${host}]` : host}:${boundPort}`,
    drain: () => {
      server.close();
      for (const session of sessions) {
        session.close();
      }
    },
    close: () => {
      server.close();
      http.close();
      for (const socket of sockets) {
        socket.destroy();
      }
    },
  };
}
