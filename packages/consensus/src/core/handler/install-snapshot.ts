/** Snapshots: a node's own compact its log; a leader's replace its log and state (§7). */

import { isSameLogId, type LogIndex, type NodeId } from '../ids.ts';
import type { Leader } from '../leader/leader.ts';
import type { Progress } from '../leader/progress.ts';
import type { SnapshotMeta, SnapshotOffer, SnapshotResponse } from '../message.ts';
import { followLeader } from '../role/follower.ts';
import { updateRole } from '../role/transition.ts';
import type { Core } from '../state.ts';
import { contradictsCommitted, onAccepted } from './append-entries.ts';

/** Decides whether the snapshot is needed, before any byte is streamed. The sender leads this term. */
export function handleSnapshotOffer(core: Core, from: NodeId, offer: SnapshotOffer, replyId: number): void {
  followLeader(core, from);
  const isUseless = offer.meta.lastLogId.index <= core.state.commitIndex;
  const decision = isUseless
    ? ({ accept: false, response: alreadyThere(core, from, offer) } as const)
    : ({ accept: true } as const);
  core.out.add({ type: 'snapshot-decision', replyId, decision });
}

export function refuseSnapshotOffer(core: Core, offer: SnapshotOffer, replyId: number): void {
  core.out.add({ type: 'snapshot-decision', replyId, decision: { accept: false, response: response(core, offer, 0) } });
}

/** A leader of an earlier term finished its stream too late. */
export function refuseSnapshot(core: Core, from: NodeId, offer: SnapshotOffer, replyId: number): void {
  core.out.send(from, response(core, offer, 0), replyId);
}

/** The stream is complete, so install it. The answer leaves once state, snapshot and log are durable. */
export function handleSnapshotReceived(core: Core, from: NodeId, offer: SnapshotOffer, replyId: number): void {
  const { state, out } = core;
  followLeader(core, from);
  const { meta } = offer;
  const last = meta.lastLogId;
  if (last.index <= state.commitIndex || state.installing !== null) {
    out.send(from, alreadyThere(core, from, offer), replyId);
    return;
  }
  const keepSuffix = state.log.has(last);
  const before = state.membership.committed;
  if (keepSuffix) {
    keepAfterSnapshot(core, meta);
  } else {
    discardLog(core, meta);
  }
  state.commitIndex = last.index;
  state.verifiedIndex = Math.max(state.verifiedIndex, last.index);
  state.lastTimeMs = Math.max(state.lastTimeMs, meta.lastTimeMs);
  const reply = { to: from, message: response(core, offer, last.index), replyId };
  state.installing = { meta, seq: out.installSnapshot(meta, !keepSuffix, reply, state.log.lastIndex) };
  state.durableIndex = state.durable.index();
  if (state.membership.committed === before) {
    return;
  }
  out.add({ type: 'membership-effective', membership: state.membership.committed, isCommitted: true });
  updateRole(core);
}

/** The log agrees with the snapshot: what follows it stays (§7). */
function keepAfterSnapshot({ state }: Core, { lastLogId, membership }: SnapshotMeta): void {
  state.log.purgeTo(lastLogId);
  state.membership.commitTo(lastLogId.index);
  if (!isSameLogId(state.membership.committed.logId, membership.logId)) {
    state.membership.replaceCommitted(membership);
  }
}

function discardLog({ state }: Core, { lastLogId, membership }: SnapshotMeta): void {
  state.log.resetTo(lastLogId);
  state.sizes.resetTo(lastLogId.index);
  state.membership.resetTo(membership);
}

/** The installation is durable. */
export function finishInstallation(core: Core): void {
  const { state } = core;
  if (state.installing === null) {
    return;
  }
  const { lastLogId } = state.installing.meta;
  state.installing = null;
  // What a newer leader committed meanwhile may be applied already.
  if (state.applied.index < lastLogId.index) {
    state.applied = lastLogId;
  }
  state.snapshot = lastLogId;
}

/** A snapshot of this node's state machine is stored: the log before it may go, except what slow peers still need. */
export function handleSnapshotBuilt(core: Core, meta: SnapshotMeta): void {
  const { state } = core;
  if (meta.lastLogId.index <= state.snapshot.index || meta.lastLogId.index > state.applied.index) {
    return;
  }
  state.snapshot = meta.lastLogId;
  purgeWhenSent(core, firstToKeep(core) - 1);
}

/** Entries that are held back from a spare peer stay until it was sent them, or it would need a snapshot. */
export function purgeWhenSent(core: Core, wantedIndex: LogIndex): void {
  const { role } = core.state;
  let index = wantedIndex;
  if (role.name === 'leader') {
    for (const { isDeferred, nextIndex } of role.leader.progress.values()) {
      index = isDeferred ? Math.min(index, nextIndex - 1) : index;
    }
    role.leader.postponedPurgeIndex = index < wantedIndex ? wantedIndex : null;
  }
  purge(core, index);
}

/**
 * The tail may be this many times longer for a replicating peer. At full speed the usual tail is written in
 * milliseconds, so a short pause would cost a snapshot.
 */
const FOLLOWED_TAILS = 60;

/** A tail configured this short is never extended. */
const SHORT_TAIL_ENTRIES = 100;

/** How many entries before a snapshot a leader keeps for a peer that is fetching them; 0 when it keeps none for that. */
export function extendedTailEntries(tailEntries: number): number {
  return tailEntries > SHORT_TAIL_ENTRIES ? FOLLOWED_TAILS * tailEntries : 0;
}

/** The first entry kept for lagging followers, within the limits on entries and bytes. */
function firstToKeep({ state, options }: Core): LogIndex {
  const { maxInSnapshotLogToKeep, snapshotLogBytesSinceLast } = options;
  const maxBytes = snapshotLogBytesSinceLast === 0 ? Number.POSITIVE_INFINITY : snapshotLogBytesSinceLast;
  const tail = (entries: number): LogIndex => state.sizes.startWithin(state.snapshot.index + 1, entries, maxBytes);
  const earliest = tail(extendedTailEntries(maxInSnapshotLogToKeep));
  const peers = state.role.name === 'leader' ? [...state.role.leader.progress.values()] : [];
  const needed = peers.filter((peer) => peer.state === 'replicate').map(({ matchIndex }) => matchIndex + 1);
  return Math.min(tail(maxInSnapshotLogToKeep), ...needed.filter((index) => index >= earliest));
}

/** Never beyond the snapshot, nor beyond what a peer that is receiving a snapshot needs after it. */
export function purge(core: Core, wantedIndex: LogIndex): void {
  const { state, out } = core;
  let index = Math.min(wantedIndex, state.snapshot.index);
  if (state.role.name === 'leader') {
    for (const progress of state.role.leader.progress.values()) {
      if (progress.state === 'snapshot') {
        index = Math.min(index, progress.snapshotIndex);
      }
    }
  }
  const upTo = index > state.log.purged.index ? state.log.logIdAt(index) : null;
  if (upTo === null) {
    return;
  }
  state.log.purgeTo(upTo);
  out.add({ type: 'purge', upTo });
}

/** What the peer made of a snapshot. */
export function handleSnapshotResponse(core: Core, leader: Leader, from: NodeId, message: SnapshotResponse): void {
  const progress = leader.progress.get(from);
  if (progress === undefined || progress.epoch !== message.epoch) {
    return;
  }
  progress.contactMs = core.time.nowMs;
  if (progress.state !== 'snapshot') {
    return;
  }
  if (message.matchIndex <= progress.matchIndex) {
    pauseSnapshots(core, progress);
    return;
  }
  progress.becomeProbe(progress.matchIndex + 1);
  onAccepted(core, leader, progress, message.matchIndex);
}

/** The stream broke for good: try again after the next sign of life. */
export function handleSnapshotSendFailed(core: Core, leader: Leader, to: NodeId, epoch: number): void {
  const progress = leader.progress.get(to);
  if (progress === undefined || progress.epoch !== epoch || progress.state !== 'snapshot') {
    return;
  }
  pauseSnapshots(core, progress);
}

/** The failure will often recur, and reads bring constant signs of life, so wait before retrying. */
function pauseSnapshots({ options, time }: Core, progress: Progress): void {
  progress.becomeProbe(progress.matchIndex + 1);
  progress.isPaused = true;
  progress.retryMs = time.nowMs + options.heartbeatIntervalMs;
}

/** Acknowledges only what is durable here, and nothing to a leader whose history conflicts. */
function alreadyThere(core: Core, from: NodeId, offer: SnapshotOffer): SnapshotResponse {
  if (contradictsCommitted(core, from, offer.meta.lastLogId)) {
    return response(core, offer, 0);
  }
  return response(core, offer, Math.min(core.state.commitIndex, core.state.durableIndex));
}

function response(core: Core, { epoch }: SnapshotOffer, matchIndex: LogIndex): SnapshotResponse {
  return { type: 'snapshot-response', term: core.state.hardState.term, epoch, matchIndex };
}
