/** What a node is made of, and the start of its runtime. */

import { ConfigError, type ConfigProblem } from '../base/errors.ts';
import { checkOptions, type OptionRules } from '../base/validation.ts';
import { addressProblem } from '../cluster/node-info.ts';
import { msgpackCodec } from '../codec/msgpack-codec.ts';
import { type ConsensusConfig, resolveConfig } from '../config.ts';
import { isNodeId, type NodeId } from '../core/ids.ts';
import { Runtime } from '../engine/runtime.ts';
import type { StartProgress } from '../engine/start-progress.ts';
import type { Clock, Random, Timers } from '../ports/clock.ts';
import type { Codec } from '../ports/codec.ts';
import { isClientId, type Network } from '../ports/network.ts';
import { type NodeStorage, storageProblems } from '../ports/node-storage.ts';
import type { StateMachine } from '../ports/state-machine.ts';
import type { Logger, Observer } from '../ports/telemetry.ts';
import { guardListener, guardLogger, guardObserver, publishEvent } from '../system/logging.ts';
import { systemClock, systemRandom, systemTimers } from '../system/system-ports.ts';

/** The parts of a node. It closes storage, state machine and network when it stops, or when it can't be started. */
export interface RaftOptions<Request, Response> {
  /** A positive safe integer that no other node of the cluster has, the same at every start. */
  readonly nodeId: NodeId;
  /** `host:port` under which the peers reach this node. */
  readonly address: string;
  readonly config?: Partial<ConsensusConfig> | undefined;
  /** This node's log and snapshots: what `openDurableStorage` resolves with, a `MemStorage`, or stores of your own. */
  readonly storage: NodeStorage;
  readonly stateMachine: StateMachine<Request, Response>;
  readonly network: Network;
  /** How requests and responses become bytes. Default `msgpackCodec()`. */
  readonly codec?: Codec<Request, Response> | undefined;
  /** Default: silent. */
  readonly logger?: Logger | undefined;
  /** Receives measurements. Default: none. */
  readonly observer?: Observer | undefined;
  /** Told every second how far the start is, if it takes longer. */
  readonly onStartProgress?: ((progress: StartProgress) => void) | undefined;
  /** Default: the real ones. Simulators bring their own. */
  readonly clock?: Clock | undefined;
  readonly timers?: Timers | undefined;
  readonly random?: Random | undefined;
}

const RAFT_OPTIONS: OptionRules<RaftOptions<unknown, unknown>> = {
  nodeId: true,
  address: true,
  config: true,
  storage: true,
  stateMachine: true,
  network: true,
  codec: true,
  logger: true,
  observer: true,
  onStartProgress: true,
  clock: true,
  timers: true,
  random: true,
};

/**
 * Checks everything, then opens the stores and starts the node. Closes what it was given if it can't be started.
 * @throws ConfigError listing every problem of id, address, storage and configuration
 * @throws CorruptionError, IdentityError, StorageError from the stores; what was opened is closed again
 * @internal
 */
export async function startRuntime<Request, Response>(options: RaftOptions<Request, Response>): Promise<Runtime> {
  checkOptions('a node', options, RAFT_OPTIONS);
  const { nodeId, address, network } = options;
  const config = await validatedConfig(options).catch(async (error: unknown) => {
    await closeGiven(options);
    throw error;
  });
  const { logStore, snapshotStore, knownAddresses = [] } = options.storage;
  const runtime = await Runtime.start({
    nodeId,
    address,
    config,
    logStore,
    snapshotStore,
    network,
    // The runtime only passes requests and responses on, between codec and state machine, which agree on their types.
    stateMachine: options.stateMachine as StateMachine<unknown, unknown>,
    codec: (options.codec ?? msgpackCodec<Request, Response>()) as Codec<unknown, unknown>,
    logger: guardLogger(options.logger),
    observer: guardObserver(options.observer),
    onStartProgress: guardListener(options.onStartProgress),
    clock: options.clock ?? systemClock,
    timers: options.timers ?? systemTimers,
    random: options.random ?? systemRandom,
  });
  runtime.movedMembers.hint(knownAddresses);
  runtime.context.events.listen((event) => publishEvent(nodeId, event));
  return runtime;
}

/** Some are open already, such as the storage of a directory. What is no part at all has nothing to close. */
async function closeGiven<Request, Response>(options: RaftOptions<Request, Response>): Promise<void> {
  const { network, stateMachine, storage } = options;
  const parts = [network, stateMachine, storage?.snapshotStore, storage?.logStore];
  await Promise.allSettled(parts.map(async (part) => await part?.close?.()));
}

async function validatedConfig<Request, Response>(options: RaftOptions<Request, Response>): Promise<ConsensusConfig> {
  const { nodeId, address, config, storage, stateMachine, network } = options;
  const lacking = partProblems(options);
  // What is no part at all can't be asked any further.
  if (lacking.length > 0) {
    throw new ConfigError(lacking);
  }
  const problems: ConfigProblem[] = [...storageProblems(storage, stateMachine)];
  if (!isNodeId(nodeId) || isClientId(nodeId)) {
    problems.push({ field: 'nodeId', value: nodeId, rule: 'must be a positive integer below 2^52' });
  }
  const rule = addressProblem(network, address);
  if (rule !== null) {
    problems.push({ field: 'address', value: address, rule });
  }
  try {
    const resolved = resolveConfig(config);
    if (problems.length === 0) {
      return resolved;
    }
  } catch (error) {
    if (!(error instanceof ConfigError)) {
      throw error;
    }
    problems.push(...error.problems);
  }
  throw new ConfigError(problems);
}

/** What each part must be able to do; those that may be left out are looked at when they are given. */
const METHODS = {
  stateMachine: ['open', 'applied', 'apply', 'snapshot', 'restore', 'close'],
  network: ['addressProblem', 'open', 'connect', 'handshake', 'close'],
  codec: ['encodeRequest', 'decodeRequest', 'encodeResponse', 'decodeResponse'],
  logger: ['debug', 'info', 'warn', 'error'],
  observer: ['count', 'record'],
  clock: ['nowMs', 'wallMs'],
  timers: ['setTimer', 'scheduleImmediate'],
  random: ['next', 'uniqueId'],
} as const;

const REQUIRED: readonly string[] = ['stateMachine', 'network'];

function partProblems<Request, Response>(options: RaftOptions<Request, Response>): readonly ConfigProblem[] {
  const problems: ConfigProblem[] = [];
  for (const [field, methods] of Object.entries(METHODS)) {
    const value: unknown = Reflect.get(options, field);
    if (value === undefined && !REQUIRED.includes(field)) {
      continue;
    }
    const missing = methods.filter((name) => typeof Reflect.get(Object(value), name) !== 'function');
    if (missing.length > 0) {
      problems.push({ field, value, rule: `must have ${missing.join(', ')}` });
    }
  }
  return problems;
}
