/** The identity, configuration and ports from which `Runtime.start` creates a node. */

import type { CheckedCodec } from '../apply/checked-codec.ts';
import type { ReplicatedState } from '../apply/replicated-state.ts';
import type { ConsensusConfig } from '../config.ts';
import type { NodeId } from '../core/ids.ts';
import type { Clock, Random, Timers } from '../ports/clock.ts';
import type { Codec } from '../ports/codec.ts';
import type { LogStore } from '../ports/log-store.ts';
import type { Network } from '../ports/network.ts';
import type { SnapshotStore } from '../ports/snapshot-store.ts';
import type { StateMachine } from '../ports/state-machine.ts';
import type { Logger, Observer } from '../ports/telemetry.ts';
import type { MetricsRegistry } from '../telemetry/metrics-registry.ts';
import type { StartProgress } from './start-progress.ts';

export interface RuntimeDeps {
  readonly nodeId: NodeId;
  /** The `host:port` at which peers reach this node. */
  readonly address: string;
  readonly config: ConsensusConfig;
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
}

/** The same dependencies after `Runtime.start` has wrapped the codec, the observer and the state machine. */
export type CheckedDeps = Omit<RuntimeDeps, 'stateMachine'> & {
  readonly codec: CheckedCodec;
  readonly observer: MetricsRegistry;
  readonly stateMachine: ReplicatedState;
};
