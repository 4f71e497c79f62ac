/** Decides what goes to a peer now. */
import type { Core } from '../context.ts';
import { type LogIndex, logId } from '../ids.ts';
import { holdsBack } from './deferred-peers.ts';
import type { Leader } from './leader.ts';
import type { Progress } from './progress.ts';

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
