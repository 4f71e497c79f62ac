/**
 * Recovery of a node that may have lost entries that it acknowledged: the end of its log was corrupt, or its disk was
 * rolled back. Divergence: the paper assumes that this never happens. The approach is protocol-aware recovery
 * (Alagappan et al., FAST 2018).
 *
 * Raft keeps a committed entry because every majority has a voter that holds the entry and rejects a candidate without
 * it (§5.4.1). A voter that lost the entry would not reject that candidate. It therefore stores a loss mark,
 * `HardState.lostUpTo`, and sends the mark with its votes.
 *
 * 1. The log store sets the mark when it discards a corrupt write. The node also sets it when a heartbeat names an
 *    entry that the node acknowledged and does not have.
 * 2. The node responds to heartbeats with a `recoveryId`. The leader discards the node's acknowledgements, replicates
 *    to it again, and returns the ID with its own last LogId, which bounds what the node can have lost.
 * 3. The node clears the mark when its durable log reaches the mark, or when it wins an election.
 */

import { endOfTerm, withLossMark } from '../hard-state.ts';
import { compareLogIds, isSameLogId, type LogId, type NodeId } from '../ids.ts';
import { isJoint } from '../membership/membership.ts';
import type { HeartbeatRequest } from '../message.ts';
import { isMajority, isQuorum } from '../quorum.ts';
import type { Core } from '../state.ts';
import type { Ballot } from './role.ts';
import { saveHardState } from './transition.ts';

/**
 * Checks a ballot in which a majority granted its vote. In each voter set, one of these must be true:
 *
 * - A majority remains without the voters that may have lost an entry that this candidate lacks.
 * - All voters granted their vote. Any voter that still has a committed entry has then compared it with this
 *   candidate's log. This lets a cluster recover when a power cut has torn the last write on every node.
 */
export function isSafeMajority({ state }: Core, { votes, lossMarks }: Ballot): boolean {
  const last = state.log.lastLogId();
  // If this process was the leader of the mark's term, it sent the lost entries itself, and has all committed ones.
  const covers = (mark: LogId | undefined): boolean =>
    mark === undefined || compareLogIds(last, mark) >= 0 || mark.term <= state.lastLedTerm;
  const hasGranted = (id: NodeId): boolean => votes.get(id) === true;
  const hasGrantedSafely = (id: NodeId): boolean => hasGranted(id) && covers(lossMarks.get(id));
  const { configs } = state.membership.effective.membership;
  return configs.every((voters) => voters.every(hasGranted) || isMajority(voters, hasGrantedSafely));
}

/**
 * True for the only voter of a cluster if it has certainly lost a write. No other voter would check its log, and the lost
 * entries may even have added voters. It must not campaign until a leader refills it or an operator accepts the loss.
 *
 * That includes the only new voter of a joint configuration, which may have completed the change and then committed alone.
 */
export function isSoleVoterWithLoss({ state }: Core): boolean {
  const { configs } = state.membership.effective.membership;
  if (state.hardState.lostUpTo?.isConfirmed !== true) {
    return false;
  }
  const newestConfig = configs.slice(-1);
  return isQuorum(newestConfig, (id) => id === state.nodeId);
}

/**
 * True if this node must grant no vote, because an old voter of a joint configuration would win without the entries that
 * this node has committed alone. Outside a joint configuration, a candidate can only be a voter that the lost entries added.
 */
export function withholdsVote(core: Core): boolean {
  return isSoleVoterWithLoss(core) && isJoint(core.state.membership.effective.membership);
}

/** Compares a heartbeat of the current leader with this node's log, and sets or lowers the loss mark. */
export function checkForLoss(core: Core, leaderId: NodeId, { acknowledged, recovery }: HeartbeatRequest): void {
  const { state } = core;
  const { term, votedFor, lostUpTo } = state.hardState;
  if (!hasEntry(core, acknowledged)) {
    state.recoveryId = 0;
    const isAlreadyMarked = lostUpTo?.isConfirmed === true && isSameLogId(lostUpTo, endOfTerm(term));
    if (!isAlreadyMarked) {
      // The vote of this term may be lost too. Recording one for the leader prevents a second vote.
      saveHardState(core, { ...withLossMark(state.hardState, { isConfirmed: true }), votedFor: votedFor ?? leaderId });
    }
  } else if (lostUpTo !== null && recovery?.id === state.recoveryId) {
    const lowersMark = compareLogIds(recovery.upTo, lostUpTo) < 0;
    if (lowersMark) {
      saveHardState(core, { lostUpTo: { ...lostUpTo, ...recovery.upTo } });
    }
  }
  clearLossMarkIfRefilled(core);
  if (state.hardState.lostUpTo !== null && state.recoveryId === 0) {
    // The wall clock makes the ID unique even if a virtual machine was reverted with its random number generator.
    const wallMs = Math.max(0, core.time.wallMs);
    const randomOffset = core.options.random() * 2 ** 32;
    state.recoveryId = 1 + Math.floor(randomOffset + wallMs);
  }
}

/** Term 0 means that the leader has purged the entry, and knows only its index. */
function hasEntry({ state }: Core, entry: LogId): boolean {
  const isIndexOnly = entry.term === 0 || entry.index <= state.commitIndex;
  return isIndexOnly ? entry.index <= state.log.lastIndex : state.log.has(entry);
}

/**
 * Clears the mark once the durable log reaches it. That log rejects every candidate that the lost entries would have.
 */
export function clearLossMarkIfRefilled(core: Core): void {
  const { hardState, log, durableIndex } = core.state;
  if (hardState.lostUpTo === null) {
    return;
  }
  const durable = log.logIdAt(durableIndex);
  if (durable !== null && compareLogIds(durable, hardState.lostUpTo) >= 0) {
    clearLossMark(core);
  }
}

export function clearLossMark(core: Core): void {
  if (core.state.hardState.lostUpTo !== null) {
    core.state.recoveryId = 0;
    saveHardState(core, { lostUpTo: null });
  }
}
