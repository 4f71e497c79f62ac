/** Starts the node of a member, and serves its peers where the operator wants that: behind NAT it is not its address. */
import { once } from 'node:events';
import { createServer } from 'node:http';
import { createServer as createSecureServer } from 'node:https';
import { type CommonNodeOptions, ConfigError, type ConsensusNode, type Logger, startNode } from 'zlayer-consensus';
import type { CoordinationStateMachine, Request, Response } from 'zlayer-coordination';
import type { ResolvedOptions } from '../resolve-options.ts';

/** @throws ConfigError, and what `startNode` throws */
export async function startMemberNode(
  { node: options, peerPorts }: ResolvedOptions,
  parts: { readonly stateMachine: CoordinationStateMachine; readonly logger: Logger },
): Promise<ConsensusNode<Request, Response>> {
  const over = new AbortController();
  const listen: CommonNodeOptions['listen'] = async (service) => {
    for (const { host, port } of peerPorts) {
      const server =
        options.tls === undefined
          ? createServer(service)
          : createSecureServer({ ...options.tls, requestCert: true, rejectUnauthorized: true }, service);
      service.attach(server);
      // To Go 0.0.0.0 is all interfaces, also those of IPv6.
      server.listen({ port, exclusive: true, signal: over.signal, ...(host !== '0.0.0.0' && { host }) });
      await once(server, 'listening').catch((error: unknown) => {
        const rule = `must be an address of this machine that is free (${String(error)})`;
        throw new ConfigError([{ field: 'listenPeerUrls', value: `${host}:${port}`, rule }]);
      });
    }
  };
  try {
    const node = await startNode({ ...options, ...parts, ...(peerPorts.length > 0 && { listen }) });
    node.raft.shutdownSignal.addEventListener('abort', () => over.abort());
    return node;
  } catch (error) {
    over.abort();
    throw error;
  }
}
