/** A server for those who watch a node and are none of its peers. */
import type { Server } from 'node:http';
import { listenAt } from '../network/http/own-server.ts';
import type { ConsensusNode } from '../node/consensus-node.ts';
import { http } from '../system/node-http.ts';
import type { OperationsService } from './operations-service.ts';

export class SecondServer {
  readonly #server: Server;

  private constructor(server: Server) {
    this.#server = server;
  }

  /**
   * Resolves when it listens. It keeps no process alive.
   * @throws ConfigError when the address can't be listened at
   */
  static async open(service: OperationsService, address: string): Promise<SecondServer> {
    const server = http.createServer(service);
    await listenAt(server, { address });
    server.unref();
    return new SecondServer(server);
  }

  /** Closes with the node, unless that failed: whoever asks why is told so until the process ends. */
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
