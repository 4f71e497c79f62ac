/** What a node is made of: the ports, and what it is configured to do with them. */

import type { CheckedCodec } from '../apply/checked-codec.ts';
import type { SessionStateMachine } from '../apply/session-state-machine.ts';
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

export interface RuntimeParts {
  readonly nodeId: NodeId;
  /** `host:port` under which the peers reach this node. */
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

/** What a runtime works with. */
export type CheckedParts = RuntimeParts & {
  readonly codec: CheckedCodec;
  readonly observer: MetricsRegistry;
  readonly stateMachine: SessionStateMachine;
};
