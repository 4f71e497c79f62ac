/** Servers that stand between a caller with a token and its nodes. */
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { createServer, type IncomingHttpHeaders, type IncomingMessage, request, type Server } from 'node:http';
import { createConnection, type Socket } from 'node:net';
import { buffer } from 'node:stream/consumers';
import type { TestContext } from 'node:test';
import { closeServer, listen } from './http-fixture.ts';
import { headerLines } from './raw-http.ts';

/** Makes the servers that this process calls appear remote, because the tests send nothing beyond this machine. */
export function pretendServersRemote(t: TestContext): void {
  const onSocket = (message: unknown): void => {
    Object.defineProperty((message as { readonly socket: Socket }).socket, 'remoteAddress', { value: '10.0.0.7' });
  };
  subscribe('net.client.socket', onSocket);
  t.after(() => unsubscribe('net.client.socket', onSocket));
}

export async function serveFor(t: TestContext, server: Server): Promise<string> {
  t.after(() => closeServer(server));
  return await listen(server);
}

export interface Passed {
  method: string;
  path: string;
  headers: IncomingHttpHeaders;
  body: Buffer;
}

/** An HTTP balancer that passes each request to the next target, on a new connection. */
export interface Balancer {
  readonly addr: string;
  /** The requests, as they arrived. */
  readonly seen: readonly Passed[];
  /** Changes a request before it is passed on. */
  alter: (passed: Passed, target: string) => void;
  /** Changes the body of a plain response. */
  alterResponse: (body: Buffer) => Buffer;
}

/** An `alter` with which a node knows only bearer tokens, and treats a proof as a wrong one. */
export function asBearerOnly({ headers }: Pick<Passed, 'headers'>): void {
  if (headers.authorization?.startsWith('Zlayer-Proof') === true) {
    headers.authorization = 'Unknown';
  }
}

export async function startBalancer(t: TestContext, targets: readonly string[]): Promise<Balancer> {
  const seen: Passed[] = [];
  const route = ({ method = '', url: path = '', headers }: IncomingMessage, body: Buffer) => {
    const target = targets[seen.length % targets.length] ?? '';
    seen.push({ method, path, headers, body });
    const passed = { method, path, headers: { ...headers }, body };
    balancer.alter(passed, target);
    const [host = '', port] = target.split(':');
    return { ...passed, host, port: Number(port) };
  };
  const server = createServer(async (incoming, response) => {
    const { body, ...options } = route(incoming, await buffer(incoming));
    const forwarded = request({ ...options, agent: false }, (upstream) => {
      const { connection: _, ...headers } = upstream.headers;
      response.writeHead(upstream.statusCode ?? 502, headers).flushHeaders();
      upstream.on('data', (chunk: Buffer) => response.write(balancer.alterResponse(chunk)));
      upstream.on('close', () => response.end());
    });
    response.on('close', () => forwarded.destroy());
    forwarded.on('error', () => response.destroy()).end(body);
  });
  server.on('upgrade', (incoming: IncomingMessage, socket: Socket) => {
    const { host, port, path, headers } = route(incoming, Buffer.alloc(0));
    const upstream = createConnection({ host, port });
    upstream.write(`GET ${path} HTTP/1.1\r\n${headerLines(headers as Record<string, string>)}\r\n`);
    socket.pipe(upstream).pipe(socket);
    socket.on('error', () => upstream.destroy());
    upstream.on('error', () => socket.destroy());
    t.after(() => void socket.destroy());
  });
  // Not `serveFor`: the server would wait for the upgraded sockets, whose hooks run later.
  t.after(() => void server.close().closeAllConnections());
  const balancer: Balancer = { addr: await listen(server), seen, alter() {}, alterResponse: (body) => body };
  return balancer;
}
