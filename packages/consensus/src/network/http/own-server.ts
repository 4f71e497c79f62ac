/** A server for one node and nothing else. */
import { once } from 'node:events';
import type { Server } from 'node:http';
import { isIP } from 'node:net';
import type { SecureContextOptions } from 'node:tls';
import { ConfigError } from '../../base/errors.ts';
import { http, https } from '../../system/node-http.ts';
import { parseAddress } from './peer-address.ts';
import type { RaftService } from './raft-service.ts';
import { codeOf } from './reach-error.ts';

export interface OwnServerOptions {
  /** `host:port` under which the peers reach the node. */
  readonly address: string;
  /** With them, peers must show a certificate. */
  readonly tls?: SecureContextOptions | undefined;
  /** Ends the server. */
  readonly signal: AbortSignal;
}

/**
 * Listens at the address, or on all interfaces where that is a name: to this machine it may mean another one, or none yet.
 * Resolves when the peers are served.
 * @throws ConfigError when the address can't be listened at
 */
export async function serveAlone(service: RaftService, options: OwnServerOptions): Promise<void> {
  const { tls } = options;
  const server =
    tls === undefined
      ? http.createServer(service)
      : https().createServer({ ...tls, requestCert: true, rejectUnauthorized: true }, service);
  service.attach(server);
  await listenAt(server, options);
}

/** @throws ConfigError when the address can't be listened at */
export async function listenAt(
  server: Server,
  { address, signal }: { readonly address: string; readonly signal?: AbortSignal },
): Promise<void> {
  const parsed = parseAddress(address);
  if (parsed === null) {
    throw new ConfigError([{ field: 'address', value: address, rule: 'must be host:port, such as 0.0.0.0:9100' }]);
  }
  const { host, port } = parsed;
  const isOwn = isIP(host) !== 0 || host === 'localhost';
  try {
    // Without `exclusive`, `node:cluster` workers share the port, and each would get some of the peers' connections.
    await once(
      server.listen({ port, exclusive: true, ...(signal && { signal }), ...(isOwn && { host }) }),
      'listening',
    );
  } catch (error) {
    const rule =
      codeOf(error) === 'EADDRNOTAVAIL'
        ? 'is not of this machine; behind NAT or a load balancer take a host name, or `listen` elsewhere'
        : `must be free to listen at: ${error instanceof Error ? error.message : String(error)}`;
    throw new ConfigError([{ field: 'address', value: address, rule }]);
  }
}
