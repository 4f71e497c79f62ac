/** The fixture for the network conformance suite on loopback, and helpers for starting servers. */

import { once } from 'node:events';
import { createServer, type Server } from 'node:http';
import { type AddressInfo, createServer as createNetServer, type Server as NetServer, type Socket } from 'node:net';
import { freeAddresses } from '../../../../../../test/support/free-addresses.ts';
import type { NetworkEndpoint, NetworkFixture } from '../../../../../testing/src/conformance/network/fixture.ts';
import { HttpNetwork } from '../../../../src/adapters/network/http/http-network.ts';
import type { HttpNetworkOptions, RaftServiceOptions } from '../../../../src/adapters/network/http/options.ts';
import { type RaftService, raftService } from '../../../../src/adapters/network/http/raft-service.ts';
import type { InboundHandler } from '../../../../src/base/ports/network.ts';
import { withTuning } from '../../../../src/base/tuning.ts';

const MAX_QUEUE_BYTES = 16 * 1024 * 1024;

export interface HttpFixtureOptions {
  readonly network?: HttpNetworkOptions;
  readonly service?: RaftServiceOptions;
}

export async function createHttpFixture(options: HttpFixtureOptions = {}): Promise<NetworkFixture> {
  const closers: (() => Promise<void>)[] = [];
  return {
    maxQueueBytes: MAX_QUEUE_BYTES,
    reserveAddr,
    async listen(addr, handler): Promise<NetworkEndpoint> {
      const served = await serve(handler, { ...options.service, port: Number(addr.split(':')[1]) });
      const network = new HttpNetwork(
        withTuning({
          maxQueueBytes: MAX_QUEUE_BYTES,
          backoffMinMs: 1,
          backoffMaxMs: 20,
          ...options.network,
        }),
      );
      await network.open(handler);
      const close = async (): Promise<void> => {
        await network.close();
        await served.close();
      };
      closers.push(close);
      return { network, close };
    },
    async hangingAddr(): Promise<string> {
      const { addr, close } = await hang();
      closers.push(close);
      return addr;
    },
    async close(): Promise<void> {
      for (const close of closers) {
        await close();
      }
    },
  };
}

export interface Served {
  readonly addr: string;
  readonly server: Server;
  readonly service: RaftService;
  close(): Promise<void>;
}

/** A `raftService` that needs no credential on loopback, unless the options have one. */
export function loopbackService(
  target: Parameters<typeof raftService>[0],
  options: RaftServiceOptions = {},
): RaftService {
  return raftService(target, { allowUnauthenticatedLoopback: true, ...options });
}

/** Serves a node's service on a new server. */
export async function serve(
  inbound: InboundHandler,
  { port = 0, ...options }: RaftServiceOptions & { readonly port?: number } = {},
): Promise<Served> {
  const service = loopbackService({ inbound }, options);
  const server = createServer(service);
  const addr = await listen(server, port);
  return {
    addr,
    server,
    service,
    async close(): Promise<void> {
      await service.close();
      await closeServer(server);
    },
  };
}

export async function listen(server: NetServer, port = 0): Promise<string> {
  server.listen(port, '127.0.0.1');
  await once(server, 'listening');
  return `127.0.0.1:${(server.address() as AddressInfo).port}`;
}

export async function closeServer(server: Server): Promise<void> {
  if (server.listening) {
    server.closeAllConnections();
    server.close();
    await once(server, 'close');
  }
}

/** Returns an address whose port was free a moment ago. */
export async function reserveAddr(): Promise<string> {
  const [addr = ''] = await freeAddresses(1);
  return addr;
}

/** A server that accepts connections and never responds. */
async function hang(): Promise<{ readonly addr: string; close(): Promise<void> }> {
  const sockets = new Set<Socket>();
  const server = createNetServer((socket) => {
    sockets.add(socket);
    socket.on('error', () => socket.destroy());
  });
  const addr = await listen(server);
  return {
    addr,
    async close(): Promise<void> {
      for (const socket of sockets) {
        socket.destroy();
      }
      if (server.listening) {
        server.close();
        await once(server, 'close');
      }
    },
  };
}
