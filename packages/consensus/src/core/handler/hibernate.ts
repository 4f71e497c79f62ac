/**
 * Hibernation and waking of a replica of a host. Divergence: Raft has no idle state. See "Hibernation" in
 * docs/internals/groups.md.
 *
 * To hibernate is to stop with everything on disk, and to wake is to restart. The only new step is that a node drops
 * its promise not to vote, so that the group can elect a leader as soon as it wakes. A promise protects the lease of
 * the leader that received it, and the `hibernate` message proves that no lease is left:
 *
 * - The leader of the message's term stepped down before it sent the message, and no term has a second leader.
 * - The leases of earlier terms had ended when that leader was elected.
 * - A node that is still in that term has promised nothing to a later leader.
 */

import { isSameLogId, type NodeId, type Term } from '../ids.ts';
import type { Leader } from '../leader/leader.ts';
import type { Progress } from '../leader/progress.ts';
import type { Hibernate } from '../message.ts';
import { campaign } from '../role/candidate.ts';
import { commitTo } from '../role/commit.ts';
import { becomeFollower } from '../role/follower.ts';
import { isLeaderLive, resetElectionTimer } from '../role/transition.ts';
import type { Core } from '../state.ts';

/** Makes a leader that has no work left step down, and then tells its peers. Does nothing on any other node. */
export function startHibernation(core: Core): void {
  const { role, log } = core.state;
  if (!core.options.canHibernate || role.name !== 'leader' || !isQuiescent(core, role.leader)) {
    return;
  }
  const { term, progress } = role.leader;
  enterHibernation(core);
  for (const peer of progress.keys()) {
    core.out.send(peer, { type: 'hibernate', term, last: log.lastLogId() });
  }
}

function isQuiescent(core: Core, leader: Leader): boolean {
  const { log, commitIndex, transfer } = core.state;
  const isChanging = leader.change !== null || leader.unconfirmedChange !== null || leader.queuedChanges.length > 0;
  return (
    commitIndex === log.lastIndex &&
    leader.reads.size === 0 &&
    transfer === null &&
    !isChanging &&
    [...leader.progress.values()].every((progress) => needsNothing(core, progress))
  );
}

/** True if the peer has the whole log, or cannot be reached. A removed peer that responds must learn of its removal. */
function needsNothing({ state, options, time }: Core, progress: Progress): boolean {
  if (progress.state === 'snapshot') {
    return false;
  }
  const isUnreachable = progress.isUnreachable || time.nowMs - progress.contactMs >= options.electionTimeoutMinMs;
  const hasLog = progress.matchIndex === state.log.lastIndex && !progress.isRecovering;
  return isUnreachable || (hasLog && progress.removedAt === null);
}

/**
 * The follower's side. The caller has checked that the message is of the current term. A log that ends with the
 * leader's last entry equals the leader's log (§5.3), all of which is committed.
 */
export function handleHibernate(core: Core, from: NodeId, { last }: Hibernate): void {
  const { leaderId, log, installing, hardState } = core.state;
  const isComplete = isSameLogId(log.lastLogId(), last) && installing === null && hardState.lostUpTo === null;
  if (core.options.canHibernate && leaderId === from && isComplete) {
    commitTo(core, last.index);
    enterHibernation(core);
  }
}

function enterHibernation(core: Core): void {
  const { state, out } = core;
  const { term } = state.hardState;
  becomeFollower(core, term, null);
  state.promisedUntilMs = Number.NEGATIVE_INFINITY;
  state.hibernation = { seq: null };
  state.mayWake = true;
  out.add({ type: 'hibernating', term });
}

/** Removes the promise from the hard state, unless the hibernation of `term` has been abandoned. */
export function finishHibernation({ state, out }: Core, term: Term): void {
  if (state.hibernation === null || state.hardState.term !== term) {
    return;
  }
  state.hardState = { ...state.hardState, promiseMs: 0 };
  out.saveHardState(state.hardState);
  state.hibernation = { seq: out.writeSeq() };
}

/** Reports a hibernation whose last write is durable. */
export function reportHibernated({ state, out }: Core, durableSeq: number): void {
  const pendingSeq = state.hibernation?.seq ?? null;
  if (pendingSeq !== null && durableSeq >= pendingSeq) {
    state.hibernation = { seq: null };
    out.add({ type: 'hibernated' });
  }
}

/** Abandons a hibernation in progress, and restarts the election timer. */
export function stayAwake(core: Core): void {
  if (core.state.hibernation !== null) {
    core.state.hibernation = null;
    resetElectionTimer(core);
  }
}

/** Campaigns without waiting for the election timeout, unless that could disturb a leader or an election. */
export function wake(core: Core): void {
  const { mayWake, electEnabled, isElectionDeferred } = core.state;
  stayAwake(core);
  if (mayWake && electEnabled && !isElectionDeferred && !isLeaderLive(core)) {
    campaign(core, { transfer: false });
  }
}
