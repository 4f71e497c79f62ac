/** The separate HTTP server at `operationsAddress`. */

import type { Server } from 'node:http';
import { limitConnections } from '../adapters/network/http/connection-limits.ts';
import { listenAt } from '../adapters/network/http/raft-service.ts';
import { http } from '../adapters/system/node-http.ts';
import type { ConsensusNode } from '../node/consensus-node.ts';
import type { OperationsService } from './operations-service.ts';

export class ProbeServer {
  readonly #server: Server;

  private constructor(server: Server) {
    this.#server = server;
  }

  /**
   * Resolves once the server listens. The server does not keep the process alive.
   * @throws ConfigError if it cannot listen at the address
   */
  static async open(service: OperationsService, address: string): Promise<ProbeServer> {
    const server = http.createServer(service);
    limitConnections(server);
    await listenAt(server, { address });
    server.unref();
    return new ProbeServer(server);
  }

  /** Closes the server when the node shuts down. After a fatal error it stays open, so that probes can report why. */
  closeWith(node: ConsensusNode<unknown, unknown>): void {
    const { raft } = node;
    const onStop = (): void => {
      if (raft.metrics().stopped?.code !== 'FATAL') {
        this.close();
      }
    };
    raft.shutdownSignal.addEventListener('abort', onStop, { once: true });
  }

  close(): void {
    this.#server.close();
    this.#server.closeAllConnections();
  }
}
