/**
 * The ports and in-memory state of a running node. `wiring.ts` passes each component the members that it needs; a
 * component never receives the whole context.
 */

import type { CheckedCodec } from '../apply/checked-codec.ts';
import type { ReplicatedState } from '../apply/replicated-state.ts';
import type { ResultCodec } from '../apply/result-codec.ts';
import type { ConsensusError } from '../base/errors.ts';
import type { Identity } from '../cluster/identity.ts';
import type { NodeConfig } from '../config.ts';
import type { NodeId } from '../core/ids.ts';
import type { Input } from '../core/input.ts';
import type { Clock, Random, Timers } from '../ports/clock.ts';
import type { LogStore } from '../ports/log-store.ts';
import type { Network } from '../ports/network.ts';
import type { SnapshotStore } from '../ports/snapshot-store.ts';
import type { Logger } from '../ports/telemetry.ts';
import type { Events } from '../telemetry/events.ts';
import type { Health } from '../telemetry/health.ts';
import type { RaftMetrics } from '../telemetry/metrics.ts';
import type { MetricsRegistry } from '../telemetry/metrics-registry.ts';
import type { ConditionWaiters } from './condition-waiters.ts';
import type { Group } from './group.ts';
import type { LogCache } from './log-cache.ts';
import type { NodeHooks } from './node-hooks.ts';
import type { ReplicaHost } from './runtime-deps.ts';
import type { Switches } from './switches.ts';

/** The part of a node that belongs to its process, independent of any Raft group. */
interface ProcessContext {
  readonly nodeId: NodeId;
  /** The `host:port` at which peers reach this node. */
  readonly address: string;
  /** Absent unless the node is a replica of a host. */
  readonly host?: ReplicaHost | undefined;
  readonly config: NodeConfig;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly random: Random;
  readonly logger: Logger;
  readonly observer: MetricsRegistry;
  readonly network: Network;
  readonly logStore: LogStore;
  readonly codec: CheckedCodec;
  readonly identity: Identity;
  readonly events: Events;
  readonly health: Health;
  /** Returns the error that stopped the node, or `null` while it is running. */
  readonly stopped: () => ConsensusError | null;
  /** Aborted with that error when the node stops. */
  readonly stopSignal: AbortSignal;
  /** Stops the node because of an error from which it cannot recover safely. */
  readonly fail: (error: unknown) => void;
}

/** The part of a node that belongs to its Raft group. */
interface GroupContext {
  readonly group: Group;
  readonly stateMachine: ReplicatedState;
  readonly snapshotStore: SnapshotStore;
  readonly cache: LogCache;
  readonly responses: ResultCodec;
  readonly switches: Switches;
  readonly hooks: NodeHooks;
  readonly waiters: ConditionWaiters;
  readonly metrics: () => RaftMetrics;
  /** Queues an input for the group's next step. */
  readonly post: (input: Input) => void;
}

export interface NodeContext extends ProcessContext, GroupContext {}
