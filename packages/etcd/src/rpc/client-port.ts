/** Serves clients: gRPC and HTTP/1.1 on the same port, as etcd does. */
import { once } from 'node:events';
import { createServer as createHttpServer, type RequestListener } from 'node:http';
import { createServer as createHttp2Server, type ServerHttp2Session } from 'node:http2';
import { createServer, isIPv6, type Server as NetServer, type Socket } from 'node:net';
import { createServer as createSecureServer, type TlsOptions } from 'node:tls';
import { type Accept, ServerStream } from './http2-stream.ts';

export interface ClientPortOptions {
  readonly host: string;
  /** 0 for any that is free. */
  readonly port: number;
  readonly tls?: TlsOptions | undefined;
}

export interface ClientPort {
  /** `host:port`. */
  readonly address: string;
  /** Takes no new connections, and tells clients to go on elsewhere; what they have begun here goes on. */
  drain(): void;
  /** Ends all connections. */
  close(): void;
}

/** Without probes, a client whose machine is gone would keep its connection and its quiet watches for ever. */
const SOCKET_OPTIONS = { noDelay: true, keepAlive: true, keepAliveInitialDelay: 30_000 };

const HTTP2_OPTIONS = {
  // Requests at once, watches among them. Clients wait with more, or open another connection.
  settings: { maxConcurrentStreams: 16_384, initialWindowSize: 8 * 1024 * 1024 },
  // By default a connection ends, with all its watches, when 1,000 requests are given up within some seconds: an election
  // is enough for that.
  streamResetBurst: 100_000,
  streamResetRate: 10_000,
  // MB of answers that a client has not taken yet; beyond it, its new calls are refused. One list exceeds the default, 10.
  maxSessionMemory: 2048,
};

/** What every connection of HTTP/2 begins with: `PRI * HTTP/2.0`. No method of HTTP/1.1 begins so. */
const HTTP2_PREFACE = Buffer.from('PRI');

/** Whoever speaks HTTP/1.1, too, wants pages: those who can ask for HTTP/2 only speak gRPC. */
function chooseProtocol({ protocols }: { readonly protocols: readonly string[] }): string | undefined {
  return ['http/1.1', 'h2'].find((protocol) => protocols.includes(protocol));
}

/** Resolves when it listens. */
export async function openClientPort(
  { host, port, tls }: ClientPortOptions,
  accept: Accept,
  onRequest: RequestListener,
): Promise<ClientPort> {
  const http = createHttpServer(onRequest);
  const http2 = createHttp2Server(HTTP2_OPTIONS);
  const sessions = new Set<ServerHttp2Session>();
  http2.on('stream', (stream, headers) => ServerStream.serve(stream, headers, accept));
  http2.on('session', (session) => {
    sessions.add(session);
    session.once('close', () => sessions.delete(session));
  });
  // Whoever speaks it wrongly loses the connection.
  http2.on('sessionError', () => undefined);
  const sockets = new Set<Socket>();
  const serve = (socket: Socket): void => {
    sockets.add(socket);
    socket.once('close', () => sockets.delete(socket));
    // Whoever goes away early; later the two servers have listeners of their own.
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
