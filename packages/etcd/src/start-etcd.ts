/** Starts a member: a node of the library with the keys as its state, and the API on top. */
import { mkdir } from 'node:fs/promises';
import { join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { ConfigError, type JsonValue, type Logger } from 'zlayer-consensus';
import { type Coordination, coordinate, diskStateMachine, OPERATIONS_MAX } from 'zlayer-coordination';
import { httpPages } from './http/http-pages.ts';
import { checkPeerUrl } from './member/check-peer-url.ts';
import { Member } from './member/member.ts';
import { formatForOperator } from './member/operator-messages.ts';
import { compactByCount, compactPeriodically } from './member/periodic-compaction.ts';
import { startMemberNode } from './member/start-member-node.ts';
import type { EtcdOptions } from './options.ts';
import { resolveOptions } from './resolve-options.ts';
import { type ClientPort, type ClientPortOptions, openClientPort } from './rpc/client-port.ts';
import { clusterService } from './rpc/cluster-service.ts';
import { GrpcServer } from './rpc/grpc-server.ts';
import { kvService } from './rpc/kv-service.ts';
import { leaseService } from './rpc/lease-service.ts';
import { electionService, lockService } from './rpc/lock-service.ts';
import { maintenanceService } from './rpc/maintenance-service.ts';
import { watchService } from './rpc/watch-service.ts';

const REQUEST_BYTES_MAX = 1.5 * 1024 * 1024;

export interface Etcd {
  /** Where clients are served: `host:port`, with the ports that were taken. */
  readonly clientAddresses: readonly string[];
  /** For programs that want the keys without a detour. */
  readonly keys: Coordination;
  /** Takes no more calls, answers those that it has, hands over its leadership, and closes everything. */
  shutdown(): Promise<void>;
}

/**
 * Resolves when the member takes reads and writes: for the first time, when all members of `initialCluster` run.
 * @throws ConfigError, and what `startNode` throws
 */
export async function startEtcd(options: EtcdOptions = {}): Promise<Etcd> {
  const resolved = resolveOptions(options);
  const { node: nodeOptions, clientPorts, metricsPorts, times } = resolved;
  const logger = loggerOf(options);
  // For its owner alone, as etcd's: secrets are kept there. If it can't be made, the node says why.
  await mkdir(nodeOptions.directory, { recursive: true, mode: 0o700 }).catch(() => undefined);
  const stateDirectory = join(nodeOptions.directory, 'state');
  const { lockTimeoutMs, allowUnlocked } = options;
  const state = diskStateMachine({ directory: stateDirectory, lockTimeoutMs, allowUnlocked });
  const node = await startMemberNode(resolved, { stateMachine: state, logger });
  try {
    checkPeerUrl(node, options);
  } catch (error) {
    await node.shutdown();
    throw error;
  }
  const keys = coordinate(node, state, { keptRevisions: Number.POSITIVE_INFINITY });
  const member = new Member({ keys, state, stateDirectory, times, logger });
  if (options.keptRevisionsMs !== undefined) {
    node.raft.shutdownSignal.addEventListener('abort', compactPeriodically(member, options.keptRevisionsMs));
  }
  if (options.keptRevisions !== undefined) {
    node.raft.shutdownSignal.addEventListener('abort', compactByCount(member, options.keptRevisions));
  }
  const api = grpcServer(member, options);
  const open: ClientPort[] = [];
  const shutdown = async (): Promise<void> => {
    for (const port of open) {
      port.drain();
    }
    await api.shortCalls.whenAnswered(times.requestMs);
    await keys.shutdown();
    for (const port of open) {
      port.close();
    }
  };
  const listen = async (field: string, ports: readonly ClientPortOptions[], server: GrpcServer): Promise<void> => {
    for (const port of ports) {
      try {
        open.push(await openClientPort(port, server.accept.bind(server), httpPages(member, server)));
      } catch (error) {
        await shutdown();
        const rule = `must be an address of this machine that is free (${String(error)})`;
        throw new ConfigError([{ field, value: `${port.host}:${port.port}`, rule }]);
      }
    }
  };
  await listen('listenClientUrls', clientPorts, api);
  const clientAddresses = open.map(({ address }) => address);
  await listen('listenMetricsUrls', metricsPorts, new GrpcServer(0));
  await publish(member, nodeOptions.metadata).catch((error: unknown) => {
    logger.warn({}, `the list of members keeps the old client URLs of this one until its next start: ${String(error)}`);
  });
  return { clientAddresses, keys, shutdown };
}

/** Tells the cluster its name and client URLs, if that knows others, or none, as after a restore. */
async function publish({ node }: Member, metadata: JsonValue | undefined): Promise<void> {
  const known = node.metrics().committedMembership.membership.nodes.get(node.nodeId);
  if (known !== undefined && !isDeepStrictEqual(known.metadata, metadata)) {
    // A voter stays one.
    await node.addLearner(node.nodeId, node.address, { metadata, blocking: false });
  }
}

function loggerOf(options: EtcdOptions): Logger {
  const write = (fields: object, message: string): void => say(formatForOperator(message, fields, options));
  return { debug: () => undefined, info: write, warn: write, error: write };
}

function say(line: string): void {
  process.stderr.write(`${line}\n`);
}

function grpcServer(
  member: Member,
  { maxRequestBytes = REQUEST_BYTES_MAX, maxTxnOps = OPERATIONS_MAX }: EtcdOptions,
): GrpcServer {
  const server = new GrpcServer(maxRequestBytes);
  server.add('etcdserverpb.KV', kvService(member, maxTxnOps));
  server.add('etcdserverpb.Watch', watchService(member));
  server.add('etcdserverpb.Lease', leaseService(member));
  server.add('etcdserverpb.Cluster', clusterService(member));
  server.add('etcdserverpb.Maintenance', maintenanceService(member, say));
  server.add('v3lockpb.Lock', lockService(member));
  server.add('v3electionpb.Election', electionService(member));
  return server;
}
