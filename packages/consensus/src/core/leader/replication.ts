/** Decides what goes to a peer now. */

import { type LogIndex, logId, type NodeId } from '../ids.ts';
import type { Core } from '../state.ts';
import type { Leader } from './leader.ts';
import { Progress } from './progress.ts';

/** Sends to every peer whatever its window allows. */
export function sendAppends(core: Core, leader: Leader): void {
  leader.deferredUntilMs = Number.POSITIVE_INFINITY;
  for (const progress of leader.progress.values()) {
    sendTo(core, leader, progress);
  }
}

function sendTo(core: Core, leader: Leader, progress: Progress): void {
  progress.isDeferred = false;
  if (progress.state === 'snapshot') {
    return;
  }
  const { log } = core.state;
  const endIndex =
    (progress.removedAt === null ? log.lastIndex : Math.min(log.lastIndex, progress.removedAt.index)) + 1;
  if (progress.nextIndex - 1 < log.purged.index) {
    if (!progress.isPaused) {
      startSnapshot(core, leader, progress);
    }
    return;
  }
  if (progress.state === 'probe') {
    if (progress.isPaused) {
      return;
    }
    progress.isPaused = true;
    progress.probeRound = leader.rounds.current;
    sendRange(core, leader, progress, endIndex);
    return;
  }
  progress.isDeferred = progress.nextIndex < endIndex && holdsBack(core, leader, progress);
  if (progress.isDeferred) {
    return;
  }
  while (progress.nextIndex < endIndex && !progress.inflights.isFull && progress.unsizedFrom === null) {
    progress.nextIndex = sendRange(core, leader, progress, endIndex);
  }
}

/** Sends one append from `nextIndex` on, without entries when there are none. Returns the index after it. */
function sendRange(core: Core, leader: Leader, progress: Progress, endIndex: LogIndex): LogIndex {
  const { state, options } = core;
  const fromIndex = progress.nextIndex;
  const { maxPayloadEntries, maxPayloadBytes } = options;
  let toIndex: LogIndex = fromIndex;
  if (fromIndex < endIndex) {
    const sizedEnd = state.sizes.endWithin(fromIndex, endIndex, maxPayloadEntries, maxPayloadBytes);
    progress.unsizedFrom = sizedEnd === null ? fromIndex : null;
    toIndex = sizedEnd ?? Math.min(endIndex, fromIndex + maxPayloadEntries);
    const bytes = state.sizes.bytesBetween(fromIndex, toIndex) ?? maxPayloadBytes;
    if (progress.state === 'replicate') {
      progress.inflights.add(toIndex - 1, bytes, leader.rounds.current);
    }
  }
  const { commitIndex } = state;
  progress.appendedMs = core.time.nowMs;
  progress.sentCommitIndex = Math.max(progress.sentCommitIndex, Math.min(commitIndex, toIndex - 1, knownEnd(progress)));
  replicate(core, leader, progress, { fromIndex, toIndex });
  return toIndex;
}

/** Sends an empty append after what the peer has received, so that it reports again what is durable. */
export function askAgain(core: Core, leader: Leader, progress: Progress, index: LogIndex): void {
  if (core.state.log.termAt(index) === null) {
    progress.becomeProbe(progress.matchIndex + 1);
  } else {
    replicate(core, leader, progress, { fromIndex: index + 1, toIndex: index + 1 });
  }
}

interface Range {
  readonly fromIndex: LogIndex;
  readonly toIndex: LogIndex;
}

function replicate({ state, out }: Core, leader: Leader, progress: Progress, { fromIndex, toIndex }: Range): void {
  const prevIndex = fromIndex - 1;
  out.add({
    type: 'replicate',
    to: progress.peer,
    term: leader.term,
    epoch: progress.epoch,
    round: leader.rounds.current,
    prevLogId: logId(state.log.termAt(prevIndex) ?? 0, prevIndex),
    fromIndex,
    toIndex,
    commitIndex: state.commitIndex,
    isUnsized: progress.unsizedFrom === fromIndex && toIndex > fromIndex,
  });
}

/** A probe may be refused, and then the peer ignores its commit index too. */
function knownEnd(progress: Progress): LogIndex {
  return progress.state === 'replicate' && progress.unsizedFrom === null
    ? Number.POSITIVE_INFINITY
    : progress.matchIndex;
}

function startSnapshot(core: Core, leader: Leader, progress: Progress): void {
  progress.becomeSnapshot(core.state.snapshot.index);
  core.out.add({ type: 'send-snapshot', to: progress.peer, term: leader.term, epoch: progress.epoch });
}

/**
 * Divergence: in a burst of small writes, a peer that commits do not wait for gets its appends gathered. That spares the
 * leader a message, and the peer a flush, for most of them ("thrifty" in Moraru et al., Egalitarian Paxos, §6.2).
 *
 * Safety does not depend on it. Those who made the last commit are never spare. If one of them fails, a write is late by
 * one interval, and the spare peer that then commits it is none any more.
 */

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

/** Keeps the leader's view of its peers in step with the effective membership. */

/**
 * New members get a fresh epoch. A removed member is replicated to up to the entry that removed it, so that it learns
 * of this and does not campaign, but for at most an election timeout.
 */
export function syncProgress(core: Core, leader: Leader): void {
  const { state, options, time } = core;
  const { effective } = state.membership;
  for (const id of effective.membership.nodes.keys()) {
    if (id === state.nodeId) {
      continue;
    }
    const known = leader.progress.get(id);
    if (known !== undefined && known.removedAt === null) {
      continue;
    }
    startEpoch(core, leader, id);
  }
  for (const [id, progress] of leader.progress) {
    if (effective.membership.nodes.has(id) || progress.removedAt !== null) {
      continue;
    }
    const deadlineMs = time.nowMs + options.electionTimeoutMaxMs;
    progress.removedAt = { index: effective.logId.index, deadlineMs };
  }
}

/**
 * The peer may have lost entries that it acknowledged (see `log-loss.ts`). A new epoch discards its acknowledgements,
 * including those still in flight, and replication starts again with a probe.
 */
export function restartProgress(core: Core, leader: Leader, before: Progress, recoveryId: number): Progress {
  const progress = startEpoch(core, leader, before.peer);
  progress.removedAt = before.removedAt;
  progress.recovery = { id: recoveryId, upTo: core.state.log.lastLogId() };
  core.out.add({ type: 'peer-recovering', peer: before.peer });
  return progress;
}

function startEpoch({ state, options, time }: Core, leader: Leader, peer: NodeId): Progress {
  const nextIndex = state.log.lastIndex + 1;
  const progress = new Progress({ peer, epoch: leader.nextEpoch, nextIndex, nowMs: time.nowMs, limits: options });
  leader.progress.set(peer, progress);
  leader.nextEpoch += 1;
  return progress;
}

/** Forgets removed peers that know of their removal, or had their time. */
export function dropRemoved(core: Core, leader: Leader): void {
  for (const [id, { removedAt, sentCommitIndex }] of leader.progress) {
    if (removedAt === null) {
      continue;
    }
    if (sentCommitIndex >= removedAt.index || core.time.nowMs >= removedAt.deadlineMs) {
      leader.progress.delete(id);
    }
  }
}
