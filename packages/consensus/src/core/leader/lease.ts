/** Tracks contact with a quorum, for check-quorum (thesis §6.2) and for the read lease (thesis §6.4.1). */

import { quorumValue } from '../quorum.ts';
import type { Core } from '../state.ts';
import type { Leader } from './leader.ts';
import type { Progress } from './progress.ts';

/** Returns the latest monotonic time since which every member of some quorum has responded. */
export function quorumContactMs(core: Core, leader: Leader): number {
  const { state, time } = core;
  return quorumValue(state.membership.effective.membership.configs, (id) =>
    id === state.nodeId ? time.nowMs : (leader.progress.get(id)?.contactMs ?? 0),
  );
}

/**
 * Returns the earliest monotonic time at which another node can be elected after an election timeout, if all voters have
 * this node's timeouts. A voter's timeout began when it received a message, and each of two bounds lies before that:
 *
 * - The send time of the round that it has acknowledged. With long round trips, this bound expires between two heartbeats.
 * - The arrival of its response, less the delay on the way back. That is taken to be at most half of the time by which the
 *   election timeout exceeds the heartbeat interval. The other half is left for the next response to be late.
 */
export function earliestElectionMs(core: Core, leader: Leader): number {
  const { state, options, time } = core;
  const delayMaxMs = (options.electionTimeoutMinMs - options.heartbeatIntervalMs) / 2;
  const receivedMs = quorumValue(state.membership.effective.membership.configs, (id) => {
    const progress = leader.progress.get(id);
    if (id === state.nodeId || progress === undefined) {
      return id === state.nodeId ? time.nowMs : Number.NEGATIVE_INFINITY;
    }
    return Math.max(leader.rounds.sentMs(progress.ackedRound), progress.contactMs - delayMaxMs);
  });
  return receivedMs + options.electionTimeoutMinMs;
}

/**
 * Returns the end of the read lease: the time until which a quorum has promised not to vote. Each voter reports the
 * duration of its own promise, because timeouts may differ between nodes. Returns `-Infinity` before the leader's first
 * commit and after it has sent TimeoutNow.
 */
export function leaseUntilMs(core: Core, leader: Leader): number {
  const { state, options, time } = core;
  if (leader.isLeaseRevoked || state.commitIndex < leader.blankIndex) {
    return Number.NEGATIVE_INFINITY;
  }
  return quorumValue(state.membership.effective.membership.configs, (id) =>
    id === state.nodeId
      ? promiseEndMs(core, time.nowMs, options.electionTimeoutMinMs)
      : (leader.progress.get(id)?.promisedUntilMs ?? Number.NEGATIVE_INFINITY),
  );
}

/**
 * Returns when a promise ends, shortened in case this node's clock runs slower than the clock of the promising node.
 */
function promiseEndMs({ options }: Core, fromMs: number, promiseMs: number): number {
  return fromMs + promiseMs * (1 - options.clockDriftBound);
}

/**
 * Records a response in the leader's term, which proves that the peer still follows this leader. The peer's promise
 * began when it received the round, so the round's send time is a safe lower bound for the start of the lease.
 */
export function noteContact(
  core: Core,
  leader: Leader,
  progress: Progress,
  { round, promiseMs }: { readonly round: number; readonly promiseMs: number },
): void {
  progress.contactMs = core.time.nowMs;
  progress.isUnreachable = false;
  if (round <= progress.ackedRound || round > leader.rounds.current) {
    return;
  }
  progress.ackedRound = round;
  const endMs = promiseEndMs(core, leader.rounds.sentMs(round), promiseMs);
  progress.promisedUntilMs = Math.max(progress.promisedUntilMs, endMs);
}
