/** What all loops of a node share. None of it does I/O, and none of it knows a loop. */

import type { ResponseCarrier } from '../apply/result-codec.ts';
import type { ConsensusError } from '../base/errors.ts';
import type { Identity } from '../cluster/identity.ts';
import type { Input } from '../core/input.ts';
import type { Events } from '../telemetry/events.ts';
import type { Health } from '../telemetry/health.ts';
import type { RaftMetrics } from '../telemetry/metrics.ts';
import type { Lookout } from './condition-waiters.ts';
import type { Group } from './group.ts';
import type { LogCache } from './log-cache.ts';
import type { CheckedParts } from './runtime-parts.ts';
import type { Switches } from './switches.ts';

export interface Host extends CheckedParts {
  readonly group: Group;
  readonly cache: LogCache;
  readonly responses: ResponseCarrier;
  readonly identity: Identity;
  readonly switches: Switches;
  readonly events: Events;
  readonly health: Health;
  readonly lookout: Lookout;
  readonly metrics: () => RaftMetrics;
  /** Puts an input into the group's mailbox. */
  readonly post: (input: Input) => void;
  /** Why the node does nothing any more; `null` while it runs. */
  readonly stopped: () => ConsensusError | null;
  /** Is aborted, with that reason, when the node stops. */
  readonly stopSignal: AbortSignal;
  /** Stops the node: something broke that it can't survive safely. */
  readonly fail: (error: unknown) => void;
}
