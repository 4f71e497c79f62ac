/** Creates what the replicas of one host share: timers, the turn for their steps, metrics, log limits and memory budgets. */

import { ByteBudget } from '../../base/byte-budget.ts';
import type { NodeConfig } from '../../base/config.ts';
import type { Clock, Timers } from '../../base/ports/clock.ts';
import type { ReplicaHost } from '../../node/runtime/runtime-deps.ts';
import { LineLimiter } from '../../node/telemetry/line-limiter.ts';
import { SharedTurn } from './shared-turn.ts';
import { TimerWheel } from './timer-wheel.ts';

export interface ReplicaHostDeps extends Pick<ReplicaHost, 'metrics' | 'hasDiskSpace'> {
  readonly clock: Clock;
  readonly timers: Timers;
  /** These limits apply to all replicas together. */
  readonly config: Pick<NodeConfig, 'logCacheBytes' | 'maxUncommittedBytes'>;
}

export function createReplicaHost({ clock, timers, config, metrics, hasDiskSpace }: ReplicaHostDeps): ReplicaHost {
  return {
    timers: new TimerWheel(clock, timers),
    turn: new SharedTurn(clock, timers),
    metrics,
    hasDiskSpace,
    logLines: new LineLimiter(clock),
    cacheBudget: new ByteBudget(config.logCacheBytes),
    proposalBudget: new ByteBudget(config.maxUncommittedBytes),
  };
}
