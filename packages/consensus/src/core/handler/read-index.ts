/** Linearizable reads without a log entry: ReadIndex (thesis §6.4) and lease reads (thesis §6.4.1). */

import { logId, type NodeId } from '../ids.ts';
import type { Input } from '../input.ts';
import { startRound, startRoundWith } from '../leader/heartbeat-round.ts';
import type { Leader } from '../leader/leader.ts';
import { leaseUntilMs } from '../leader/lease.ts';
import { voterIds } from '../membership/membership.ts';
import { isQuorum, quorumValue } from '../quorum.ts';
import { notLeader } from '../role/transition.ts';
import type { Core } from '../state.ts';

/** How long a read waits for the preferred peers before the leader sends a heartbeat to all peers. */
const PREFERRED_PEERS_TIMEOUT_MS = 2;

export function handleRead(core: Core, { id, policy, requestedBy }: Extract<Input, { type: 'read' }>): void {
  const { state, options, out } = core;
  if (state.role.name !== 'leader') {
    out.add({ type: 'read-rejected', id, rejection: notLeader(core) });
    return;
  }
  const { leader } = state.role;
  // A peer that is not in `replicate` takes the normal path, because the heartbeat round resumes replication to it.
  const requester = requestedBy === undefined ? undefined : leader.progress.get(requestedBy);
  if (policy === 'lease') {
    readByLease(core, leader, id);
  } else if (requester?.state === 'replicate' && isQuorumWith(core, requester.peer)) {
    grant(core, [id], readIndexOf(core, leader), null);
  } else if (leader.reads.size >= options.maxPendingReads) {
    out.add({ type: 'read-rejected', id, rejection: { code: 'too-many-reads', limit: options.maxPendingReads } });
  } else {
    leader.reads.add(id);
  }
}

/**
 * True if this leader and `peer` alone form a quorum, as two of three voters do.
 *
 * Divergence: a voter's ReadIndex request counts as its heartbeat response. The voter was in this leader's term after
 * its reads began, so it cannot have helped a later leader to commit an entry before those reads.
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
 * Grants the reads whose heartbeat round a quorum has acknowledged, then starts a round for the waiting reads. Only one
 * round is in flight at a time, and reads that arrive during it share the next one.
 */
export function advanceReads(core: Core, leader: Leader): void {
  const { reads } = leader;
  if (reads.open !== null && confirmedRound(core, leader) >= reads.open.round) {
    const { readIndex } = reads.open;
    reads.preferredPeers ??= selectPreferredPeers(core, leader, reads.open.round);
    grant(core, reads.closeRound(), readIndex, null);
  }
  if (reads.open !== null || !reads.hasWaiting) {
    return;
  }
  const round = startReadRound(core, leader);
  reads.bind(round, readIndexOf(core, leader), core.time.nowMs + readTimeoutMs(core, leader));
  if (confirmedRound(core, leader) >= round) {
    advanceReads(core, leader);
  }
}

/**
 * Returns the timeout of a read round: a heartbeat interval plus the longest round-trip time. Divergence: openraft
 * waits for only a heartbeat interval, so all of its reads fail if a round trip takes longer.
 */
function readTimeoutMs({ options }: Core, leader: Leader): number {
  // Use the slowest peer, because the faster ones may have just failed.
  let longestMs = 0;
  for (const { roundTripMs } of leader.progress.values()) {
    longestMs = Math.max(longestMs, roundTripMs);
  }
  return options.heartbeatIntervalMs + longestMs;
}

/** Divergence: a read round goes only to a minimal quorum of peers, as long as those peers respond promptly. */
function startReadRound(core: Core, leader: Leader): number {
  const { reads } = leader;
  if (reads.preferredPeers === null || !core.state.tickEnabled) {
    return startRound(core, leader);
  }
  reads.broadcastAtMs = core.time.nowMs + PREFERRED_PEERS_TIMEOUT_MS;
  return startRoundWith(core, leader, reads.preferredPeers);
}

/** Selects a minimal quorum from the voters that acknowledged `round`. */
function selectPreferredPeers({ state }: Core, leader: Leader, round: number): NodeId[] {
  const { membership } = state.membership.effective;
  const preferredPeers: NodeId[] = [];
  for (const voter of voterIds(membership)) {
    const areEnough = isQuorum(membership.configs, (id) => id === state.nodeId || preferredPeers.includes(id));
    const ackedRound = leader.progress.get(voter)?.ackedRound ?? 0;
    if (!areEnough && ackedRound >= round) {
      preferredPeers.push(voter);
    }
  }
  return preferredPeers;
}

/** Falls back to all peers if the preferred peers are late, and rejects the reads of a round that has timed out. */
export function expireReads(core: Core, leader: Leader): void {
  const { reads } = leader;
  if (core.time.nowMs >= reads.broadcastAtMs) {
    reads.broadcastAtMs = Number.POSITIVE_INFINITY;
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

/**
 * Returns the read index. A new leader does not yet know what earlier leaders committed, so a read waits at least for
 * the leader's blank entry (thesis §6.4, step 1).
 */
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
