/** The retry loop, and the classification of the errors that are worth a retry. */

import { abortable } from './abort.ts';
import type { Deadline } from './deadline.ts';
import { ConsensusError, PeerRefusedError } from './errors.ts';
import type { Timers } from './ports/clock.ts';

/** Decides which errors `retry` retries, and when. */
export interface RetryPolicy {
  /** Called once for each failed attempt. */
  readonly shouldRetry: (error: unknown) => boolean;
  /** Resolves when the next attempt is due, or at the deadline. Rejects with the signal's reason on abort. */
  readonly pause: (deadline: Deadline) => Promise<unknown>;
}

/**
 * Calls `attempt` until it succeeds. It is called at least once, and must itself observe the deadline.
 * @throws the last error if the policy does not retry it or the deadline has passed
 * @throws the signal's reason if it aborts between two attempts
 */
export async function retry<T>(deadline: Deadline, policy: RetryPolicy, attempt: () => Promise<T>): Promise<T> {
  for (;;) {
    try {
      return await attempt();
    } catch (error) {
      if (!policy.shouldRetry(error)) {
        throw error;
      }
      if (deadline.remainingMs > 0) {
        await policy.pause(deadline);
      }
      deadline.signal?.throwIfAborted();
      // Treat less than 1 ms as expired: a pause until the deadline may end that much early.
      if (deadline.remainingMs < 1) {
        throw error;
      }
    }
  }
}

/** Returns a policy that waits `pauseMs` between attempts. By default it retries all transient errors. */
export function fixedPause(
  timers: Timers,
  pauseMs: number,
  shouldRetry: RetryPolicy['shouldRetry'] = isTransient,
): RetryPolicy {
  return { shouldRetry, pause: ({ remainingMs, signal }) => sleep(timers, Math.min(pauseMs, remainingMs), signal) };
}

/** Resolves after `ms`. Rejects with the signal's reason on abort. */
export async function sleep(timers: Timers, ms: number, signal?: AbortSignal): Promise<void> {
  const { promise, resolve } = Promise.withResolvers<void>();
  const timer = timers.setTimer(ms, resolve);
  try {
    await abortable(promise, signal);
  } finally {
    timer.cancel();
  }
}

/**
 * True if a call had no effect because the node is not the leader, cannot be reached, or could not confirm its
 * leadership for a read. This happens during an election, a leadership transfer or a partition. Any call can be retried
 * after such an error.
 */
export function isLeaderChange(error: unknown): boolean {
  if (!ConsensusError.is(error)) {
    return false;
  }
  return error.code === 'NOT_LEADER' || error.code === 'UNREACHABLE' || error.code === 'QUORUM_NOT_ENOUGH';
}

/** True if the call had no effect, and another node, or the same node a moment later, may succeed. */
export function isNodeSpecific(error: unknown): boolean {
  if (!ConsensusError.is(error)) {
    return false;
  }
  return isLeaderChange(error) || error.code === 'PEER_REFUSED' || error.code === 'NO_CLUSTER';
}

/** True if a node has refused a call because an ID, a store or a cluster is not the expected one. */
export function isIdentityMismatch(error: unknown): error is PeerRefusedError {
  return error instanceof PeerRefusedError && ['node', 'instance', 'cluster'].includes(error.reason);
}

/**
 * True if a later attempt through the same node or client may succeed. This includes `INDETERMINATE`, so the operation
 * must be idempotent. It excludes `STOPPED` and `FATAL`, since a stopped node or client does not come back. It includes
 * `NO_CLUSTER`, since the cluster may still be forming.
 */
export function isTransient(error: unknown): boolean {
  if (!ConsensusError.is(error) || error.code === 'STOPPED' || error.code === 'FATAL') {
    return false;
  }
  return error.retry !== 'never' || error.code === 'NO_CLUSTER';
}
