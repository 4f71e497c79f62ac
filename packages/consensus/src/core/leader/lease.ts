/** How long nobody else can be leader, as far as this leader can prove (thesis §6.4.1). */

import { quorumValue } from '../quorum.ts';
import type { Core } from '../state.ts';
import type { Leader } from './leader.ts';
import type { Progress } from './progress.ts';

/** The latest time by which a quorum has been heard. */
export function quorumContactMs(core: Core, leader: Leader): number {
  const { state, time } = core;
  return quorumValue(state.membership.effective.membership.configs, (id) =>
    id === state.nodeId ? time.nowMs : (leader.progress.get(id)?.contactMs ?? 0),
  );
}

/**
 * The end of the read lease: until then a quorum will not vote. Each voter reports its own duration, since timeouts may
 * differ. `-Infinity` when forfeit.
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

/** Allows for this clock running slower than that of the node that promised. */
export function promiseEndMs({ options }: Core, fromMs: number, promiseMs: number): number {
  return fromMs + promiseMs * (1 - options.clockDriftBound);
}

/** Any answer in the leader's term proves that the peer still follows it. */

/** The peer's promise began when it received the round, so no earlier than the round was sent. */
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
