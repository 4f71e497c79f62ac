/**
 * The ports and in-memory state of a running node. `wiring.ts` passes each component the members that it needs; a
 * component never receives the whole context.
 */

import type { NodeConfig } from '../../base/config.ts';
import type { ConsensusError } from '../../base/errors.ts';
import type { Clock, Random, Timers } from '../../base/ports/clock.ts';
import type { LogStore } from '../../base/ports/log-store.ts';
import type { Network } from '../../base/ports/network.ts';
import type { SnapshotStore } from '../../base/ports/snapshot-store.ts';
import type { Logger } from '../../base/ports/telemetry.ts';
import type { Events } from '../../base/telemetry/events.ts';
import type { RaftMetrics } from '../../base/telemetry/metrics.ts';
import type { NodeId } from '../../core/ids.ts';
import type { Input } from '../../core/input.ts';
import type { CheckedCodec } from '../../engine/apply/checked-codec.ts';
import type { ReplicatedState } from '../../engine/apply/replicated-state.ts';
import type { ResultCodec } from '../../engine/apply/result-codec.ts';
import type { ConditionWaiters } from '../../engine/condition-waiters.ts';
import type { Group } from '../../engine/group.ts';
import type { Health } from '../../engine/health.ts';
import type { Identity } from '../../engine/identity.ts';
import type { LogCache } from '../../engine/replication/log-cache.ts';
import type { Switches } from '../../engine/switches.ts';
import type { MetricsRegistry } from '../telemetry/metrics-registry.ts';
import type { NodeHooks } from './node-hooks.ts';
import type { ReplicaHost } from './runtime-deps.ts';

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
