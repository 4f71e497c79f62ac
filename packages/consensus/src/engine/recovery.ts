/** From the stores of a node to the state it starts with (openraft's `StorageHelper::get_initial_state`). */

import { ConsensusError, CorruptionError } from '../base/errors.ts';
import { Slices } from '../base/slices.ts';
import type { Entry } from '../core/entry.ts';
import { COUNTER_MAX, isSameLogId, type LogId, type LogIndex, type Term } from '../core/ids.ts';
import type { StoredMembership } from '../core/membership/membership.ts';
import type { InitialState } from '../core/state.ts';
import type { LogStore, LogStoreState } from '../ports/log-store.ts';
import type { SnapshotStore, StoredSnapshot } from '../ports/snapshot-store.ts';
import type { AppliedState } from '../ports/state-machine.ts';
import type { FoundSnapshot } from '../snapshot/snapshots.ts';
import type { OnTheWayParts } from '../snapshot/snapshots-on-the-way.ts';
import { CORRUPTION_HINT } from '../storage/file-io.ts';
import { bumpIndexAfterRecovery } from './bump-index.ts';
import { type Replayed, replay } from './replay.ts';
import { StartReport, type StartReportParts } from './start-progress.ts';
import { restoreWithTimeout } from './storage-timeout.ts';

const READ_BYTES = 4 * 1024 * 1024;

const NOTHING: Replayed = Object.freeze({ snapshot: null, logBytes: 0 });

export interface RecoveryParts extends OnTheWayParts, StartReportParts {
  readonly logStore: LogStore;
  /** What `logStore.open` resolved with. */
  readonly logState: LogStoreState;
  /** What `snapshotStore.open` resolved with. */
  readonly snapshot: StoredSnapshot | null;
  /** What `stateMachine.open` resolved with. */
  readonly applied: AppliedState;
}

export type StartState = InitialState & FoundSnapshot;

/**
 * Brings log, snapshot and state machine in line:
 * - a state behind the snapshot (an in-memory one is empty) is restored from it;
 * - a snapshot that is damaged gives way to the one before it, or to the log alone, if the log reaches back so far;
 * - a log that ends with a recovery entry continues at the index in that entry;
 * - a log that ends before the snapshot that was put in place of the state is purged up to it: that was interrupted;
 * - a log that ends before any other state on the disk is an older copy, which has lost votes and entries;
 * - a log that says something else at the position of the snapshot was about to be discarded for it, and is now;
 * - a log that starts after the applied state leaves a hole, which nothing can fill;
 * - what is known to be committed is applied.
 * @throws CorruptionError
 */
export async function loadInitialState(parts: RecoveryParts): Promise<StartState> {
  const { logStore } = parts;
  checkTerm(Math.max(parts.logState.hardState.term, parts.logState.lastLogId.term));
  const report = new StartReport(parts);
  const { snapshot: intact, damage } = await restoreIfBehind(parts, report);
  const stored = { logState: parts.logState, snapshot: intact };
  const { logState, snapshot: restored } = await bumpIndexAfterRecovery({ ...parts, report }, stored);
  const { lastApplied } = parts.stateMachine.applied();
  let { lastPurged: purged, lastLogId: last } = logState;
  if (purged.index > lastApplied.index) {
    throw missingEntries(lastApplied, purged, { ...parts, damage });
  }
  // The state may have applied entries that were lost with the end of the log. They were committed, so the
  // state is kept and the log continues after it.
  const hasLostTail = logState.hardState.lostUpTo !== null;
  if (last.index < lastApplied.index) {
    if (parts.stateMachine.isDurable && !isEndOf(restored, lastApplied) && !hasLostTail) {
      throw olderLog(lastApplied, last);
    }
    await logStore.purge(lastApplied);
    purged = lastApplied;
    last = lastApplied;
  }
  const found = await logIdAt(logStore, lastApplied.index, purged);
  if (found === null || !isSameLogId(found, lastApplied)) {
    const isLogOutdated = found !== null && found !== purged && (isEndOf(restored, lastApplied) || hasLostTail);
    if (!isLogOutdated) {
      throw disagreement(lastApplied, found ?? purged);
    }
    await logStore.truncate(lastApplied.index + 1);
    await logStore.purge(lastApplied);
    purged = lastApplied;
    last = lastApplied;
  }
  const { snapshot: built, logBytes } = await replayCommitted(parts, last, report);
  const newest = built ?? restored;
  // One that the log does not reach counts as none.
  const snapshot = newest !== null && newest.meta.lastLogId.index >= purged.index ? newest : null;
  const replayed = parts.stateMachine.applied();
  const tail = await scanTail(parts, replayed.lastApplied.index + 1, last.index);
  return {
    hardState: logState.hardState,
    boundaries: await findBoundaries(logStore, purged, last),
    purged,
    last,
    committed: logState.committed,
    applied: replayed.lastApplied,
    snapshot:
      snapshot === null || snapshot.meta.lastLogId.index > replayed.lastApplied.index
        ? purged
        : snapshot.meta.lastLogId,
    snapshotBytes: snapshot?.sizeBytes ?? 0,
    replayedBytes: logBytes,
    membership: replayed.membership,
    logMemberships: tail.memberships,
    lastTimeMs: Math.max(replayed.lastTimeMs, tail.lastTimeMs),
  };
}

/** No node gets there by itself, and no message takes it there. Its peers would refuse every word of it. */
function checkTerm(term: Term): void {
  if (term < COUNTER_MAX) {
    return;
  }
  throw new CorruptionError(
    `the log is of term ${term}, after which there is none (they end at ${COUNTER_MAX}): remove this node and add it as new; ` +
      'if all nodes of the cluster are like that, let `zlayer-consensus recover-quorum` begin anew with the data of one',
  );
}

/** The committed position may be newer than the log, or than entries at its end that were about to be replaced. */
async function replayCommitted(parts: RecoveryParts, last: LogId, report: StartReport): Promise<Replayed> {
  const { logStore, logState, stateMachine } = parts;
  const { committed } = logState;
  if (committed.index <= stateMachine.applied().lastApplied.index || committed.index > last.index) {
    return NOTHING;
  }
  const { logId } = await readOne(logStore, committed.index);
  return isSameLogId(logId, committed) ? await replay({ ...parts, report }, committed) : NOTHING;
}

interface Restored {
  /** The newest snapshot that is not known to be damaged. */
  readonly snapshot: StoredSnapshot | null;
  /** What was found wrong with newer ones. */
  readonly damage: unknown;
}

async function restoreIfBehind(parts: RecoveryParts, report: StartReport): Promise<Restored> {
  const { snapshotStore, logState, applied } = parts;
  let { snapshot } = parts;
  let damage: unknown = null;
  while (snapshot !== null && fillsGap(snapshot.meta.lastLogId.index, applied.lastApplied, logState.lastPurged)) {
    try {
      await restore(parts, snapshot, report);
      return { snapshot, damage };
    } catch (error) {
      if (!isDamage(error) || snapshotStore.discardLatest === undefined) {
        throw error;
      }
      damage ??= error;
      snapshot = await snapshotStore.discardLatest(error);
    }
  }
  return { snapshot, damage };
}

/** Is a state at this index further than the applied one, and does the log go on from it? */
function fillsGap(index: LogIndex, applied: LogId, purged: LogId): boolean {
  return index > applied.index && index >= purged.index;
}

async function restore(parts: RecoveryParts, snapshot: StoredSnapshot, report: StartReport): Promise<void> {
  const reader = await parts.snapshotStore.latest();
  const { meta, sizeBytes } = snapshot;
  if (reader === null) {
    throw new CorruptionError(`snapshot ${meta.id} was found at start but can't be opened`);
  }
  try {
    const onTaken = (done: number): void => report.note({ step: 'restore', done, total: sizeBytes });
    await restoreWithTimeout(parts, snapshot, noted(reader.chunks(0), onTaken));
  } finally {
    await reader.close();
  }
}

/** Tells how many bytes were taken. */
async function* noted(
  chunks: AsyncIterable<Uint8Array>,
  onTaken: (bytes: number) => void,
): AsyncGenerator<Uint8Array, void> {
  let bytes = 0;
  for await (const chunk of chunks) {
    yield chunk;
    bytes += chunk.byteLength;
    onTaken(bytes);
  }
}

/** A state machine may have put an error of its own around that of the store. */
function isDamage(error: unknown): boolean {
  if (!(error instanceof Error)) {
    return false;
  }
  return (ConsensusError.is(error) && error.code === 'CORRUPTION') || isDamage(error.cause);
}

function missingEntries(
  lastApplied: LogId,
  purged: LogId,
  { snapshotStore, damage }: { readonly snapshotStore: SnapshotStore; readonly damage: unknown },
): CorruptionError {
  const damaged = (snapshotStore.listCorrupt?.() ?? []).map(({ location, problem }) => `${location} (${problem})`);
  const why = damaged.length === 0 ? '' : `; snapshots that are damaged: ${damaged.join(', ')}`;
  return new CorruptionError(
    `the log starts at index ${purged.index + 1}, but the state machine holds entries only up to ${lastApplied.index}, ` +
      `and no snapshot covers those in between${why}: put the missing data back, or ${CORRUPTION_HINT}`,
    damage ?? undefined,
  );
}

/** What the log says of an index: `purged` itself, an entry of it, or nothing. */
async function logIdAt(logStore: LogStore, index: LogIndex, purged: LogId): Promise<LogId | null> {
  if (index === purged.index) {
    return purged;
  }
  const [entry] = await logStore.read(index, index + 1, READ_BYTES);
  return entry?.logId ?? null;
}

/** A stored snapshot is the proof that what it covers was committed, whatever the log says. */
function isEndOf(snapshot: StoredSnapshot | null, applied: LogId): boolean {
  return snapshot !== null && isSameLogId(snapshot.meta.lastLogId, applied);
}

/** A state on the disk applies only what the log has on the disk. */
function olderLog(applied: LogId, last: LogId): CorruptionError {
  return new CorruptionError(
    `the state machine applied ${applied.term}:${applied.index}, but the log ends at ${last.term}:${last.index}: it is an older ` +
      'copy of what it was; put the newest one back. Otherwise, ' +
      CORRUPTION_HINT,
  );
}

function disagreement(applied: LogId, found: LogId): CorruptionError {
  return new CorruptionError(
    `the state machine applied ${applied.term}:${applied.index}, but the log has ${found.term}:${found.index} there: log and state are not of the same node`,
  );
}

/** Memberships and the last time of what is not applied yet. Both are in the applied state for the rest. */
async function scanTail(
  { logStore, clock, timers }: RecoveryParts,
  fromIndex: LogIndex,
  lastIndex: LogIndex,
): Promise<{ memberships: readonly StoredMembership[]; lastTimeMs: number }> {
  const memberships: StoredMembership[] = [];
  let lastTimeMs = 0;
  const slices = new Slices(clock, timers);
  let index = fromIndex;
  while (index <= lastIndex) {
    if (slices.isOver) {
      await slices.turn();
    }
    const entries = await logStore.read(index, lastIndex + 1, READ_BYTES);
    if (entries.length === 0) {
      throw new CorruptionError(`the log should reach ${lastIndex} but has no entry ${index}`);
    }
    for (const entry of entries) {
      if (entry.logId.index !== index) {
        throw new CorruptionError(`the log has no entry ${index}, which lies within it`);
      }
      index += 1;
      if (entry.membership !== null) {
        memberships.push({ logId: entry.logId, membership: entry.membership });
      }
      lastTimeMs = Math.max(lastTimeMs, entry.timeMs);
    }
  }
  return { memberships, lastTimeMs };
}

/** The first entry of each term, by halving: terms never decrease along the log. */
export async function findBoundaries(logStore: LogStore, purged: LogId, last: LogId): Promise<readonly LogId[]> {
  const boundaries: LogId[] = [];
  const search = async (from: LogId, to: LogId): Promise<void> => {
    if (boundaries.at(-1)?.term !== from.term) {
      boundaries.push(from);
    }
    if (from.term === to.term) {
      return;
    }
    if (from.index + 1 === to.index) {
      boundaries.push(to);
      return;
    }
    const middle = (await readOne(logStore, Math.floor((from.index + to.index) / 2))).logId;
    await search(from, middle);
    await search(middle, to);
  };
  if (last.index > purged.index) {
    await search((await readOne(logStore, purged.index + 1)).logId, last);
  }
  return boundaries;
}

async function readOne(logStore: LogStore, index: LogIndex): Promise<Entry> {
  const [entry] = await logStore.read(index, index + 1, 1);
  if (entry === undefined) {
    throw new CorruptionError(`the log has no entry ${index}, which lies within it`);
  }
  return entry;
}
