/** Where a client port listens: on a TCP port or a Unix domain socket. */
import { once } from 'node:events';
import { lstat, unlink } from 'node:fs/promises';
import { connect, isIPv6, type Server } from 'node:net';

export interface TcpEndpoint {
  readonly host: string;
  /** The port number. 0 picks a free port. */
  readonly port: number;
}

export type Endpoint = TcpEndpoint | { readonly path: string };

/** Returns `host:port` or `unix:path`, as gRPC clients name them. */
export function addressOf(endpoint: Endpoint): string {
  if ('path' in endpoint) {
    return `unix:${endpoint.path}`;
  }
  const host = isIPv6(endpoint.host) ? `[${endpoint.host}]` : endpoint.host;
  return `${host}:${endpoint.port}`;
}

/** Resolves with the address, including the port that was actually bound. */
export async function listenOn(server: Server, endpoint: Endpoint): Promise<string> {
  if ('path' in endpoint && (await isAbandoned(endpoint.path))) {
    await unlink(endpoint.path);
  }
  await once(server.listen({ ...endpoint, exclusive: true }), 'listening');
  const bound = server.address();
  const isTcp = typeof bound === 'object' && bound !== null;
  return addressOf(isTcp ? { ...endpoint, port: bound.port } : endpoint);
}

/**
 * True if `path` is a Unix socket on which nothing listens. A killed process leaves such a socket behind. Any other
 * file at the path must not be deleted, even though it makes `listen` fail.
 */
async function isAbandoned(path: string): Promise<boolean> {
  const stats = await lstat(path).catch(() => null);
  if (stats?.isSocket() !== true) {
    return false;
  }
  const socket = connect({ path });
  try {
    await once(socket, 'connect');
    return false;
  } catch (error) {
    return Object(error).code === 'ECONNREFUSED';
  } finally {
    socket.destroy();
  }
}
