/**
 * Divergence: in a burst of small writes, a peer that commits do not wait for gets its appends gathered. That spares the
 * leader a message, and the peer a flush, for most of them ("thrifty" in Moraru et al., Egalitarian Paxos, §6.2).
 *
 * Safety does not depend on it. Those who made the last commit are never spare. If one of them fails, a write is late by
 * one interval, and the spare peer that then commits it is none any more.
 */
import type { Core } from '../context.ts';
import type { Leader } from './leader.ts';
import type { Progress } from './progress.ts';

/** So much is worth an append of its own. Peers that get the same entries at once also share their encoding. */
const GATHERED_BYTES_MAX = 4096;

/** For so many intervals after its last question a peer counts as one whose callers wait. */
const WAITING_INTERVALS = 4;

/** Should the entries that the peer lacks wait for more? Then the leader gets a tick when they are due. */
export function holdsBack({ state, options, time }: Core, leader: Leader, progress: Progress): boolean {
  const dueMs = progress.appendedMs + options.deferredAppendIntervalMs;
  if (!progress.isDeferrable || time.nowMs >= dueMs || time.nowMs < progress.waitsUntilMs) {
    return false;
  }
  const bytes = state.sizes.bytesBetween(progress.nextIndex, state.log.lastIndex + 1);
  // Who leads and who votes is no news that can wait.
  const isUrgent = state.transfer !== null || state.membership.effective.logId.index >= progress.nextIndex;
  if (bytes === null || bytes >= GATHERED_BYTES_MAX || !state.tickEnabled || isUrgent) {
    return false;
  }
  leader.deferredUntilMs = Math.min(leader.deferredUntilMs, dueMs);
  return true;
}

/** The peer has asked for a write or a read: its callers wait until it has the newest entries. */
export function onPeerWaits({ options, time }: Core, progress: Progress | undefined): void {
  if (progress !== undefined) {
    progress.waitsUntilMs = time.nowMs + WAITING_INTERVALS * options.deferredAppendIntervalMs;
  }
}
