/** Starts a typical node in one call. It uses only the builder, as an application could. */

import type { SecureContextOptions } from 'node:tls';
import { ConsensusError } from './base/errors.ts';
import { checkOptionNames, type OptionNames } from './base/option-names.ts';
import { ConsensusClient } from './client/consensus-client.ts';
import { type AutopilotOptions, startAutopilot } from './cluster/autopilot.ts';
import { joinCluster } from './cluster/join-cluster.ts';
import type { ConsensusConfig } from './config.ts';
import type { NodeId } from './core/ids.ts';
import type { JsonValue } from './core/membership/membership.ts';
import { type AuthToken, HttpNetwork, type RaftService, raftService } from './network/http/index.ts';
import { startPeerServer } from './network/http/raft-service.ts';
import type { ConsensusNode } from './node/consensus-node.ts';
import { ConsensusNodeBuilder } from './node/consensus-node-builder.ts';
import type { NodeStorage } from './ports/node-storage.ts';
import type { StateMachine } from './ports/state-machine.ts';
import type { Logger } from './ports/telemetry.ts';
import { openDurableStorage } from './storage/data-directory.ts';
import { MemStateMachine, type MemStateMachineOptions, MemStorage } from './storage/memory/index.ts';
import { LOCK_OPTIONS, type LockOptions } from './system/directory-lock.ts';
import { consoleLogger } from './system/logging.ts';
import { stopOnSignals } from './system/stop-on-signals.ts';
import { mountedWith, type OperationsOptions, operationsService } from './telemetry/operations-service.ts';
import { ProbeServer } from './telemetry/probe-server.ts';

/** The state is given by `initialState` and `apply`, or by a `stateMachine`. */
export type NodeOptions<State, Request, Response> = CommonNodeOptions &
  (MemoryStateOptions<State, Request, Response> | CustomStateOptions<State, Request, Response>);

/** These are options of `MemStateMachine`. */
export interface MemoryStateOptions<State, Request, Response>
  extends Pick<MemStateMachineOptions<State, Request, Response>, 'initialState' | 'apply' | 'validate' | 'versions'> {}

/** A ready-made state machine. */
export interface CustomStateOptions<State, Request, Response> {
  /** Replaces `initialState` and `apply`. An `LmdbStateMachine`, for example, has its own directory. */
  readonly stateMachine: StateMachine<Request, Response, State>;
}

/** The options of `startNode` that don't depend on the kind of state. */
export interface CommonNodeOptions extends LockOptions {
  /** A positive whole number that no other node of the cluster has, the same at every start. */
  readonly id: NodeId;
  /** The `host:port` at which the other nodes reach this one. */
  readonly address: string;
  /** The addresses of the initial nodes, including this one, in any order. Later, list all members. */
  readonly peers: readonly string[];
  /** The application's own data about this node, kept in the membership when it joins: JSON of at most 64 KiB. */
  readonly metadata?: JsonValue | undefined;
  /**
   * The node asks the cluster at `peers` to add it as a learner, replacing its old membership if it lost its data.
   * `peers` then need not include its own address. Default false.
   */
  readonly join?: boolean | undefined;
  /** Lets the leader promote learners and replace dead voters: see `startAutopilot`. Default: off. */
  readonly autopilot?: AutopilotOptions | undefined;
  /**
   * This node's data directory, on a local disk; created if missing. Without it, the node loses all data when it stops
   * and must be replaced.
   */
  readonly directory?: string | undefined;
  /** The cluster's shared secret. Without it or `tls`, a node talks only to its own machine. */
  readonly authToken?: AuthToken;
  /** This node's `ca`, `cert` and `key`, for mutual TLS between peers. */
  readonly tls?: SecureContextOptions | undefined;
  /** A read-only token for monitors such as Prometheus. */
  readonly readToken?: AuthToken;
  /** Lets holders of the `authToken` change the cluster from the dashboard. Default false. */
  readonly allowActions?: boolean | undefined;
  /**
   * The `host:port` of a second, plain HTTP server for probes and metrics. It needs no certificate, and answers while
   * the node loads its data. `address` serves both too, once the node is up.
   */
  readonly operationsAddress?: string | undefined;
  /**
   * Mounts the service in your own server, which must be reachable at `address`. Called once, before the node looks for
   * its peers. By default the node starts a server there, on all interfaces if the host is a name. In a
   * `node:cluster` worker, listen with `exclusive: true`, so that no other worker receives this node's connections.
   */
  readonly listen?: ((service: RaftService) => unknown) | undefined;
  /**
   * Shuts the node down on SIGINT and SIGTERM, then lets the process end. Requests in flight fail; to finish them
   * first, use the function `stopOnSignals` instead. Default `false`.
   */
  readonly stopOnSignals?: boolean | undefined;
  /** Fields that differ from `DEFAULT_CONFIG`. */
  readonly config?: Partial<ConsensusConfig> | undefined;
  /** Default: messages for operators go to standard error, one per line. */
  readonly logger?: Logger | undefined;
  /** Aborts startup; the call rejects with the signal's reason. */
  readonly signal?: AbortSignal | undefined;
}

const COMMON: OptionNames<CommonNodeOptions> = {
  id: true,
  address: true,
  peers: true,
  metadata: true,
  join: 'flag?',
  autopilot: true,
  directory: 'text?',
  ...LOCK_OPTIONS,
  authToken: true,
  tls: true,
  readToken: true,
  allowActions: 'flag?',
  operationsAddress: 'text?',
  listen: 'function?',
  stopOnSignals: 'flag?',
  config: true,
  logger: true,
  signal: 'signal?',
};
const IN_MEMORY: OptionNames<CommonNodeOptions & MemoryStateOptions<unknown, unknown, unknown>> = {
  ...COMMON,
  initialState: 'synchronous',
  apply: 'synchronous',
  validate: 'synchronous?',
  versions: true,
};
const ELSEWHERE: OptionNames<CommonNodeOptions & CustomStateOptions<unknown, unknown, unknown>> = {
  ...COMMON,
  stateMachine: true,
};

/**
 * Starts a node that keeps the same state as all others. Run the same program on every node, in any order: the `peers`
 * form a cluster the first time, and rejoin it after restarts. A node that is not a member waits until it is added with
 * `addVoter`.
 *
 * Resolves when the node accepts reads and writes. If it stops for good (`FATAL`), `process.exitCode` becomes 1 unless
 * it is set; the process is not ended.
 *
 * ```ts
 * const node = await startNode({
 *   id: 1,
 *   address: '10.0.0.1:9000',
 *   peers: ['10.0.0.1:9000', '10.0.0.2:9000', '10.0.0.3:9000'],
 *   directory: '/var/lib/flags',
 *   authToken: process.env['CLUSTER_TOKEN'] ?? '',
 *   initialState: () => new Map<string, boolean>(),
 *   apply(flags, { name, isOn }: { name: string; isOn: boolean }) {
 *     flags.set(name, isOn);
 *   },
 * });
 * await node.propose({ name: 'dark-mode', isOn: true });
 * const isDark = await node.read((flags) => flags.get('dark-mode'));
 * ```
 *
 * @throws ConfigError naming every option that is wrong
 * @throws IdentityError when the cluster knows this node, but with other data: replace it
 * @throws StorageError, CorruptionError from the directory
 */
export async function startNode<State, Request, Response>(
  options: NodeOptions<State, Request, Response>,
): Promise<ConsensusNode<Request, Response, State>> {
  checkOptionNames('startNode', options, Object.hasOwn(Object(options), 'stateMachine') ? ELSEWHERE : IN_MEMORY);
  const { operationsAddress } = options;
  let started: ConsensusNode<Request, Response, State> | null = null;
  const operations = operationsService(() => started, watchersOf(options));
  // The lock comes first: a process that still holds it also holds the ports.
  const storage = await openStorage(options);
  let second: ProbeServer | null = null;
  try {
    second = operationsAddress === undefined ? null : await ProbeServer.open(operations, operationsAddress);
    const node = await buildNode(options, storage);
    started = node;
    if (options.autopilot !== undefined) {
      startAutopilot(node, options.autopilot);
    }
    second?.closeWith(node);
    await serve(node, options);
    await takePlace(node, options);
    node.signal.addEventListener('abort', () => noteFailure(node), { once: true });
    noteFailure(node);
    if (options.stopOnSignals === true) {
      const stopListening = stopOnSignals(() => node.shutdown());
      node.signal.addEventListener('abort', stopListening, { once: true });
    }
    return node;
  } catch (error) {
    second?.close();
    await (started === null ? storage.logStore.close() : started.shutdown());
    throw error;
  }
}

/** Often nothing else keeps the process alive, and its manager would take the end for a wanted one. */
function noteFailure(node: ConsensusNode<unknown, unknown>): void {
  if (node.metrics().stopped?.code === 'FATAL') {
    process.exitCode ??= 1;
  }
}

async function openStorage(options: CommonNodeOptions): Promise<NodeStorage> {
  const { directory, lockTimeoutMs, allowUnlocked, signal } = options;
  return directory === undefined
    ? new MemStorage()
    : await openDurableStorage({ directory, lockTimeoutMs, allowUnlocked, signal });
}

async function buildNode<State, Request, Response>(
  options: NodeOptions<State, Request, Response>,
  storage: NodeStorage,
): Promise<ConsensusNode<Request, Response, State>> {
  const { id, address, directory, tls, config = {}, logger = consoleLogger } = options;
  const network = new HttpNetwork({ ...credentialsOf(options), ...(tls && { tls }) });
  const stateMachine = stateMachineOf(options);
  if (directory === undefined) {
    logger.warn({}, `node ${id} has no directory: it forgets all when it stops, and has to be replaced then`);
  }
  return await new ConsensusNodeBuilder(id, address)
    .withConfig(config)
    .withLogger(logger)
    .buildWith(storage, stateMachine, network);
}

/** Serves peers and monitors. */
async function serve(node: ConsensusNode<unknown, unknown>, options: CommonNodeOptions): Promise<void> {
  const { address, tls, listen, logger = consoleLogger } = options;
  // An application with its own server has its own probes.
  const operations = operationsService(node, { ...watchersOf(options), probes: listen === undefined });
  const service = mountedWith(operations, raftService(node.raft, { ...credentialsOf(options), logger }));
  if (listen !== undefined) {
    await listen(service);
  } else {
    await startPeerServer(service, { address, tls, signal: node.signal });
  }
}

/** Forms the cluster with the others, or joins the existing one. */
async function takePlace(node: ConsensusNode<unknown, unknown>, options: CommonNodeOptions): Promise<void> {
  const { address, peers, metadata, join = false, tls, config, signal } = options;
  const others = join && Array.isArray(peers) ? peers.filter((peer) => peer !== address) : [];
  if (others.length === 0) {
    await node.bootstrapIfNeeded({ peers, metadata, signal });
    return;
  }
  const { clusterName } = config ?? {};
  const client = new ConsensusClient({ endpoints: others, ...credentialsOf(options), tls, clusterName });
  node.signal.addEventListener('abort', () => void client.close(), { once: true });
  const joined = joinCluster(node.raft.runtime, client, { metadata, signal }).finally(() => client.close());
  joined.catch(() => undefined);
  const founding = { peers: [...others, address], metadata, signal };
  try {
    await node.bootstrapIfNeeded(founding);
  } catch (error) {
    // The cluster still knows this node by the store that it lost.
    if (!ConsensusError.is(error) || error.code !== 'IDENTITY') {
      throw error;
    }
    await joined;
    await node.bootstrapIfNeeded(founding);
  }
}

/** An explicit `undefined` is probably a mistake: it is passed on, to be refused. */
function credentialsOf(options: CommonNodeOptions): Pick<CommonNodeOptions, 'authToken'> {
  return 'authToken' in options ? { authToken: options.authToken } : {};
}

function watchersOf(options: CommonNodeOptions): OperationsOptions {
  const { allowActions } = options;
  return { ...credentialsOf(options), ...('readToken' in options && { readToken: options.readToken }), allowActions };
}

function stateMachineOf<State, Request, Response>(
  options: NodeOptions<State, Request, Response>,
): StateMachine<Request, Response, State> {
  if ('stateMachine' in options) {
    return options.stateMachine;
  }
  const { initialState, apply, validate, versions } = options;
  return new MemStateMachine({ initialState, apply, versions, ...(validate && { validate }) });
}
