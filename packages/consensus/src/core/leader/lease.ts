/** How long nobody else can be leader, as far as this leader can prove (thesis §6.4.1). */
import type { Core } from '../context.ts';
import { quorumValue } from '../quorum/joint.ts';
import type { Leader } from './leader.ts';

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
