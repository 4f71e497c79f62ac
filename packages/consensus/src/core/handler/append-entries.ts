/** The append exchange (§5.3). */

import type { Entry } from '../entry.ts';
import { type LogId, type LogIndex, logId, type NodeId } from '../ids.ts';
import { usableCommit } from '../leader/heartbeat-round.ts';
import type { Leader } from '../leader/leader.ts';
import { noteContact } from '../leader/lease.ts';
import type { Progress } from '../leader/progress.ts';
import type { AppendRequest, AppendResponse } from '../message.ts';
import { appendToLog, truncateLog } from '../role/append.ts';
import { commitTo } from '../role/commit.ts';
import { followLeader, noteLeaderCommit } from '../role/follower.ts';
import type { Core } from '../state.ts';

/** The request is of this term, so from its leader. Entries are acknowledged only once durable. */
export function handleAppendRequest(core: Core, from: NodeId, request: AppendRequest, replyId: number): void {
  const { state, out } = core;
  followLeader(core, from);
  if (!isContiguous(request)) {
    return;
  }
  if (contradictsCommitted(core, from, newestUpToCommit(core, request))) {
    out.send(from, answer(core, request), replyId);
    return;
  }
  noteLeaderCommit(core, request.commitIndex);
  const { prevLogId, entries } = sinceCommit(core, request);
  if (!state.log.has(prevLogId)) {
    const response = conflict(core, request, prevLogId);
    if (prevLogId.index <= state.log.lastIndex) {
      truncateLog(core, prevLogId.index);
    }
    out.send(from, response, replyId);
    return;
  }
  appendNew(core, entries);
  const matchIndex = prevLogId.index + entries.length;
  state.verifiedIndex = Math.max(state.verifiedIndex, matchIndex);
  out.sendWhenDurable(from, { ...answer(core, request), success: true, matchIndex }, replyId);
  commitTo(core, Math.min(request.commitIndex, state.verifiedIndex));
}

/** Bytes of peers are checked before they get here; this keeps a faulty peer from making a hole. */
function isContiguous({ prevLogId, entries, term }: AppendRequest): boolean {
  let previous: LogId = prevLogId;
  for (const { logId: next } of entries) {
    if (next.index !== previous.index + 1 || next.term < previous.term || next.term > term) {
      return false;
    }
    previous = next;
  }
  return true;
}

/** The request's newest LogId up to the commit index. If it matches, so do all before it (§5.3). */
function newestUpToCommit({ state }: Core, { prevLogId, entries }: AppendRequest): LogId {
  const known = Math.min(state.commitIndex - prevLogId.index, entries.length);
  return (known > 0 ? entries[known - 1]?.logId : null) ?? prevLogId;
}

/**
 * Does the entry differ from the one committed here? A leader holds all committed entries (§5.4), so one of the two has
 * lost or swapped its data. The caller refuses the message, and the conflict is reported.
 */
export function contradictsCommitted({ state, out }: Core, by: NodeId, received: LogId): boolean {
  const committed = received.index > state.commitIndex ? null : state.log.logIdAt(received.index);
  if (committed === null || committed.term === received.term) {
    return false;
  }
  out.add({ type: 'committed-contradicted', by, committed, received });
  return true;
}

/** What is committed here equals the leader's log, even where it is purged already: start after it. */
function sinceCommit(core: Core, request: AppendRequest): { prevLogId: LogId; entries: readonly Entry[] } {
  const { prevLogId, entries } = request;
  const { commitIndex, log } = core.state;
  const known = commitIndex - prevLogId.index;
  if (known <= 0) {
    return { prevLogId, entries };
  }
  return { prevLogId: logId(log.termAt(commitIndex) ?? 0, commitIndex), entries: entries.slice(known) };
}

/** Skips what is there already: an old, shorter request must not remove newer entries. */
function appendNew(core: Core, entries: readonly Entry[]): void {
  const { log } = core.state;
  const knownCount = entries.findIndex((entry) => !log.has(entry.logId));
  const first = entries[knownCount];
  if (first === undefined) {
    return;
  }
  truncateLog(core, first.logId.index);
  appendToLog(core, knownCount === 0 ? entries : entries.slice(knownCount));
}

function answer(core: Core, request: AppendRequest): AppendResponse {
  return {
    type: 'append-response',
    term: core.state.hardState.term,
    epoch: request.epoch,
    round: request.round,
    prevIndex: request.prevLogId.index,
    success: false,
    matchIndex: 0,
    conflictHint: null,
    lastIndex: core.state.log.lastIndex,
    promiseMs: core.options.electionTimeoutMinMs,
  };
}

/**
 * Names the last entry here that may still match: not after the one that was asked for, and not of a later term than
 * it. A whole term of wrong entries costs one exchange.
 */
function conflict(core: Core, request: AppendRequest, prevLogId: LogId): AppendResponse {
  const { log } = core.state;
  const index = log.lastIndexWithTermAtMost(
    prevLogId.term,
    prevLogId.index - (log.termAt(prevLogId.index) === null ? 0 : 1),
  );
  return { ...answer(core, request), conflictHint: log.logIdAt(index) ?? log.purged };
}

/** Refuses a leader of another term. One of an earlier term learns that it is over. */
export function refuseAppend(core: Core, from: NodeId, request: AppendRequest, replyId: number): void {
  core.out.send(from, { ...answer(core, request), promiseMs: 0 }, replyId);
}

/** What a follower answered to this leader. */
export function handleAppendResponse(core: Core, leader: Leader, from: NodeId, response: AppendResponse): void {
  const progress = leader.progress.get(from);
  if (progress === undefined || progress.epoch !== response.epoch) {
    return;
  }
  noteContact(core, leader, progress, response);
  if (response.success) {
    onAccepted(core, leader, progress, response.matchIndex);
  } else {
    onRefused(core, progress, response);
  }
}

export function onAccepted(core: Core, leader: Leader, progress: Progress, matchIndex: LogIndex): void {
  if (matchIndex > core.state.log.lastIndex) {
    return;
  }
  if (progress.acknowledge(matchIndex, leader.rounds.current)) {
    leader.isCommitDirty = true;
    progress.isDeferrable = matchIndex <= core.state.commitIndex;
    // The newly acknowledged entries may already be committed by others.
    if (usableCommit(core, progress) > progress.sentCommitIndex) {
      leader.isNoticeDue = true;
    }
  }
  const isReplicating = progress.state === 'replicate';
  const isSnapshotPending = progress.state === 'snapshot' && progress.matchIndex < core.state.log.purged.index;
  if (!isReplicating && !isSnapshotPending) {
    progress.becomeReplicate();
  }
}

function onRefused(core: Core, progress: Progress, response: AppendResponse): void {
  if (progress.state === 'snapshot' || response.conflictHint === null) {
    return;
  }
  // Either the rejection is stale, or the peer has lost entries. The next heartbeat reveals a loss.
  if (response.prevIndex <= progress.matchIndex) {
    return;
  }
  if (progress.state === 'probe' && response.prevIndex !== progress.nextIndex - 1) {
    return;
  }
  progress.becomeProbe(lastPossibleMatch(core, response.conflictHint, response.prevIndex) + 1);
}

/** May lie before this node's log: then only a snapshot helps. */
function lastPossibleMatch({ state }: Core, hint: LogId, refusedIndex: LogIndex): LogIndex {
  const maxIndex = Math.min(hint.index, refusedIndex - 1);
  if (maxIndex < state.log.purged.index) {
    return maxIndex;
  }
  return state.log.lastIndexWithTermAtMost(hint.term, maxIndex);
}
