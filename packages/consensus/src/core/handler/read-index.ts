/** Linearizable reads without a log entry (thesis §6.4). */

import { logId, type NodeId } from '../ids.ts';
import type { Input } from '../input.ts';
import { startRound, startRoundWith } from '../leader/heartbeat-round.ts';
import type { Leader } from '../leader/leader.ts';
import { leaseUntilMs } from '../leader/lease.ts';
import { voterIds } from '../membership/membership.ts';
import { isQuorum, quorumValue } from '../quorum.ts';
import { notLeader } from '../role/transition.ts';
import type { Core } from '../state.ts';

/** How long a read waits for its witnesses before asking everybody. */
const WITNESS_MS = 2;

export function handleRead(core: Core, { id, policy, requestedBy }: Extract<Input, { type: 'read' }>): void {
  const { state, options, out } = core;
  if (state.role.name !== 'leader') {
    out.add({ type: 'read-rejected', id, rejection: notLeader(core) });
    return;
  }
  const { leader } = state.role;
  // To a peer whose line was broken, a round is what gets entries flowing again.
  const asker = requestedBy === undefined ? undefined : leader.progress.get(requestedBy);
  if (policy === 'lease') {
    readByLease(core, leader, id);
  } else if (asker?.state === 'replicate' && isQuorumWith(core, asker.peer)) {
    grant(core, [id], readIndexOf(core, leader), null);
  } else if (leader.reads.size >= options.maxPendingReads) {
    out.add({ type: 'read-rejected', id, rejection: { code: 'too-many-reads', limit: options.maxPendingReads } });
  } else {
    leader.reads.add(id);
  }
}

/**
 * Divergence: the question of a voter is as good as its answer to a round. It was in no later term than this node when
 * the reads had begun, so it has helped no later leader to commit anything before them. Of three voters, two are enough.
 */
function isQuorumWith({ state }: Core, peer: NodeId): boolean {
  return isQuorum(state.membership.effective.membership.configs, (id) => id === state.nodeId || id === peer);
}

function readByLease(core: Core, leader: Leader, id: number): void {
  if (!core.options.leaseReads) {
    core.out.add({ type: 'read-rejected', id, rejection: { code: 'lease-reads-disabled' } });
    return;
  }
  const untilMs = leaseUntilMs(core, leader);
  if (core.time.nowMs >= untilMs) {
    core.out.add({ type: 'read-rejected', id, rejection: { code: 'lease-expired' } });
  } else {
    grant(core, [id], core.state.commitIndex, untilMs);
  }
}

/**
 * Grants what a quorum confirmed, and starts the next round for what waits. One round is under way at a time: reads
 * that arrive meanwhile share the next one.
 */
export function advanceReads(core: Core, leader: Leader): void {
  const { reads } = leader;
  if (reads.open !== null && confirmedRound(core, leader) >= reads.open.round) {
    const { readIndex } = reads.open;
    reads.witnesses ??= witnessesOf(core, leader, reads.open.round);
    grant(core, reads.closeRound(), readIndex, null);
  }
  if (reads.open !== null || !reads.hasWaiting) {
    return;
  }
  const round = startReadRound(core, leader);
  reads.bind(round, readIndexOf(core, leader), core.time.nowMs + patienceMs(core, leader));
  if (confirmedRound(core, leader) >= round) {
    advanceReads(core, leader);
  }
}

/** Divergence: openraft waits only a heartbeat interval, so that no read succeeds where a round trip takes longer. */
function patienceMs({ options }: Core, leader: Leader): number {
  // The slowest peer counts, since the faster ones may have just failed.
  let longestMs = 0;
  for (const { roundTripMs } of leader.progress.values()) {
    longestMs = Math.max(longestMs, roundTripMs);
  }
  return options.heartbeatIntervalMs + longestMs;
}

/** Divergence: a round for reads goes to no more peers than make a quorum, as long as these answer at once. */
function startReadRound(core: Core, leader: Leader): number {
  const { reads } = leader;
  if (reads.witnesses === null || !core.state.tickEnabled) {
    return startRound(core, leader);
  }
  reads.askAllMs = core.time.nowMs + WITNESS_MS;
  return startRoundWith(core, leader, reads.witnesses);
}

/** Picks just enough voters for a quorum, from those that answered the round. */
function witnessesOf({ state }: Core, leader: Leader, round: number): NodeId[] {
  const { membership } = state.membership.effective;
  const witnesses: NodeId[] = [];
  for (const voter of voterIds(membership)) {
    const areEnough = isQuorum(membership.configs, (id) => id === state.nodeId || witnesses.includes(id));
    if (!areEnough && (leader.progress.get(voter)?.ackedRound ?? 0) >= round) {
      witnesses.push(voter);
    }
  }
  return witnesses;
}

/** Asks everybody when the witnesses are late. Gives up on a round that a quorum did not answer in time. */
export function expireReads(core: Core, leader: Leader): void {
  const { reads } = leader;
  if (core.time.nowMs >= reads.askAllMs) {
    reads.askAllMs = Number.POSITIVE_INFINITY;
    startRound(core, leader);
  }
  const { open } = reads;
  if (open === null || core.time.nowMs < open.deadlineMs) {
    return;
  }
  const { membership } = core.state.membership.effective;
  const voters = voterIds(membership);
  const hasConfirmed = (id: number): boolean =>
    id === core.state.nodeId || (leader.progress.get(id)?.ackedRound ?? 0) >= open.round;
  const confirmed = voters.filter(hasConfirmed);
  for (const id of leader.reads.closeRound()) {
    core.out.add({ type: 'read-rejected', id, rejection: { code: 'quorum-not-enough', voters, confirmed } });
  }
}

/** A new leader can't know yet what its predecessors committed: its own blank entry is the least it must have applied. */
function readIndexOf(core: Core, leader: Leader): number {
  return Math.max(core.state.commitIndex, leader.blankIndex);
}

function confirmedRound(core: Core, leader: Leader): number {
  const { nodeId, membership } = core.state;
  const { configs } = membership.effective.membership;
  return quorumValue(configs, (id) =>
    id === nodeId ? leader.rounds.current : (leader.progress.get(id)?.ackedRound ?? 0),
  );
}

function grant(core: Core, ids: readonly number[], readIndex: number, leaseUntil: number | null): void {
  const readLogId = logId(core.state.log.termAt(readIndex) ?? 0, readIndex);
  for (const id of ids) {
    core.out.add({ type: 'read-granted', id, readLogId, leaseUntilMs: leaseUntil });
  }
}
