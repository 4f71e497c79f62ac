/** The ports and settings of a running node. A component's dependencies on other components are passed separately. */

import type { NodeId } from '../core/ids.ts';
import type { NodeConfig } from './config.ts';
import type { Clock, Random, Timers } from './ports/clock.ts';
import type { Logger, Observer } from './ports/telemetry.ts';
import type { Events } from './telemetry/events.ts';

/** The first constructor argument of a node's components. It is frozen. */
export interface Environment {
  readonly nodeId: NodeId;
  readonly config: NodeConfig;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly random: Random;
  readonly logger: Logger;
  readonly observer: Observer;
  readonly events: Events;
  /** Aborts when the node stops. The reason is a `StoppedError` or a `FatalError`. */
  readonly stopSignal: AbortSignal;
  /** Stops the node because of an error from which it cannot recover safely. */
  readonly fail: (error: unknown) => void;
}
