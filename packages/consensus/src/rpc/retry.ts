/** Tries again, within the caller's deadline, what certainly had no effect. */

import type { Deadline } from '../base/call-options.ts';
import type { NodeId } from '../core/ids.ts';
import type { Runtime } from '../engine/runtime.ts';
import { explained } from './leadership.ts';

export interface RetryOptions {
  readonly runtime: Runtime;
  readonly budget: Deadline;
  /** Is the failure one that may pass, of an attempt without effect? */
  readonly mayRetry: (error: unknown) => boolean;
  /** Is it worth trying again already? Asked after changes. Default: another leader is known. */
  readonly hasNews?: () => boolean;
}

/**
 * Calls `attempt` until it succeeds, fails for good, or the time is over; then the last failure is thrown. Between two
 * attempts lies a heartbeat interval, or less when there is news. Without a leader nothing is tried: many may wait for one,
 * and must not keep this node from electing it.
 */
export async function retry<T>(options: RetryOptions, attempt: (nowMs: number) => Promise<T>): Promise<T> {
  const { runtime, budget, mayRetry } = options;
  const { clock, config } = runtime.context;
  const isLed = (): boolean => runtime.group.core.leaderId !== null;
  if (options.hasNews === undefined && !isLed()) {
    // An attempt would only make an error, with all that belongs to one, and ten thousand may call.
    await news(runtime, { signal: budget.signal, ms: budget.remainingMs, hasNews: isLed });
  }
  for (;;) {
    runtime.assertRunning();
    const startedMs = clock.nowMs();
    const askedLeader = runtime.group.core.leaderId;
    try {
      return await attempt(startedMs);
    } catch (error) {
      if (!mayRetry(error)) {
        throw error;
      }
      const dueMs = startedMs + config.heartbeatIntervalMs;
      const hasNews = options.hasNews ?? (() => isOtherLeader(runtime, askedLeader));
      const isDue = (): boolean => clock.nowMs() >= dueMs && isLed();
      const again = { signal: budget.signal, ms: budget.remainingMs, hasNews: () => hasNews() || isDue() };
      if (!(await news(runtime, again))) {
        throw explained(runtime, error);
      }
    }
  }
}

function isOtherLeader(runtime: Runtime, askedLeader: NodeId | null): boolean {
  const { leaderId } = runtime.group.core;
  return leaderId !== null && leaderId !== askedLeader;
}

export interface Pause {
  readonly signal: AbortSignal | undefined;
  readonly ms: number;
  readonly hasNews: () => boolean;
}

/**
 * Waits for news, at most for so long. Resolves with whether there are any.
 * @throws the signal's reason; FatalError or StoppedError when the node stops
 */
export function news(runtime: Runtime, { signal, ms, hasNews }: Pause): Promise<boolean> {
  const holds = (): boolean => {
    runtime.assertRunning();
    return hasNews();
  };
  return runtime.context.waiters.until(holds, ms, signal);
}
