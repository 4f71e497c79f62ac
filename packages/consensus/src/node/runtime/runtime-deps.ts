/** The identity, configuration and ports from which `Runtime.start` creates a node. */

import type { ByteBudget } from '../../base/byte-budget.ts';
import type { NodeConfig } from '../../base/config.ts';
import type { Clock, Random, Timers } from '../../base/ports/clock.ts';
import type { Codec } from '../../base/ports/codec.ts';
import type { LogStore } from '../../base/ports/log-store.ts';
import type { Network } from '../../base/ports/network.ts';
import type { SnapshotStore } from '../../base/ports/snapshot-store.ts';
import type { StateMachine } from '../../base/ports/state-machine.ts';
import type { Logger, Observer } from '../../base/ports/telemetry.ts';
import type { NodeId } from '../../core/ids.ts';
import type { CheckedCodec } from '../../engine/apply/checked-codec.ts';
import type { ReplicatedState } from '../../engine/apply/replicated-state.ts';
import type { StartProgress } from '../../engine/recovery/start-progress.ts';
import type { LineLimiter } from '../telemetry/line-limiter.ts';
import type { MetricsRegistry } from '../telemetry/metrics-registry.ts';

/**
 * Shared by the replicas of a host; see `createReplicaHost`. A replica leaves to its host everything that concerns the
 * process: its event loop, disk space, log files, addresses, copies of its store, and the log lines about them.
 */
export interface ReplicaHost {
  /** Receives the counters and durations of all replicas. */
  readonly metrics: MetricsRegistry;
  /** Replaces `RuntimeDeps.timers`. */
  readonly timers: Timers;
  /** Runs the steps. */
  readonly turn: Pick<Timers, 'scheduleImmediate'>;
  /** Returns false if less than `minFreeDiskBytes` is free. Every replica calls it once per heartbeat interval. */
  readonly hasDiskSpace: () => boolean;
  /** Limits the log lines that many replicas write at once. The host writes the delayed ones. */
  readonly logLines: LineLimiter;
  /** Limits the log caches. */
  readonly cacheBudget: ByteBudget;
  /** Limits the pending proposals. */
  readonly proposalBudget: ByteBudget;
}

export interface RuntimeDeps {
  readonly nodeId: NodeId;
  /** The `host:port` at which peers reach this node. */
  readonly address: string;
  readonly config: NodeConfig;
  readonly logStore: LogStore;
  readonly snapshotStore: SnapshotStore;
  readonly stateMachine: StateMachine<unknown, unknown>;
  readonly codec: Codec<unknown, unknown>;
  readonly network: Network;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly random: Random;
  readonly logger: Logger;
  readonly observer: Observer;
  readonly onStartProgress: (progress: StartProgress) => void;
  /** Makes the node a replica of this host. Only a replica can hibernate. */
  readonly host?: ReplicaHost | undefined;
}

/** The same dependencies after `Runtime.start` has wrapped the codec, the observer and the state machine. */
export type CheckedDeps = Omit<RuntimeDeps, 'stateMachine'> & {
  readonly codec: CheckedCodec;
  readonly observer: MetricsRegistry;
  readonly stateMachine: ReplicatedState;
};
