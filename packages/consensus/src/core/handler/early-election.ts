/**
 * Early elections. Divergence: a follower whose leader's process seems to have ended starts a pre-vote without waiting
 * for the election timeout. See "Early elections" in docs/internals/raft-differences.md.
 *
 * The hint may be false. The pre-vote then fails unless a majority has had the hint too, and an unnecessary election is
 * safe. Only read leases depend on the promise not to vote, so a node either supports leases or follows hints.
 */

import type { NodeId } from '../ids.ts';
import { campaign, otherVoters, requestPreVotes } from '../role/candidate.ts';
import type { Core } from '../state.ts';

/** Returns the duration of the promise on which the leader may base its lease. */
export function bindingPromiseMs({ options }: Core): number {
  return options.leaseReads ? options.electionTimeoutMinMs : 0;
}

/** If `peer` is this follower's leader, drops the promise not to vote and starts an early pre-vote. */
export function handlePeerGone(core: Core, peer: NodeId): void {
  const { state, options, time } = core;
  const mayProtectLease = options.leaseReads || time.nowMs < state.inheritedPromiseUntilMs;
  const isOwnLeader = state.role.name === 'follower' && state.leaderId === peer;
  if (mayProtectLease || !isOwnLeader) {
    return;
  }
  state.promisedUntilMs = Number.NEGATIVE_INFINITY;
  if (state.tickEnabled && state.electEnabled && !state.isElectionDeferred) {
    campaign(core, { transfer: false, isEarly: true });
  }
}

/** Returns when the early pre-vote in progress repeats its requests, or `null` if there is none. */
export function earlyRetryMs({ state: { role } }: Core): number | null {
  return role.name === 'pre-candidate' ? role.retryMs : null;
}

/** Repeats the requests of an early pre-vote when that is due, because the other voters may get the hint later. */
export function retryEarlyPreVote(core: Core): void {
  const { state, options, time } = core;
  const { role } = state;
  if (role.name === 'pre-candidate' && role.retryMs !== null && time.nowMs >= role.retryMs) {
    role.retryMs = time.nowMs + options.heartbeatIntervalMs;
    requestPreVotes(core, otherVoters(core));
  }
}
