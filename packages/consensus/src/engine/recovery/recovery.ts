/**
 * Brings a node's state up to date at startup, before the network opens: opens the stores, restores the snapshot and
 * replays the log, as `recovery-plan.ts` decides. An entry holds a batch of requests, and has one index for each.
 *
 * The offline tools `restoreBackup` and `recoverQuorum` ask the next start for a *bump*: the state and the log jump
 * ahead to a much higher index (see `bumpState`).
 */

import { CORRUPTION_HINT, ConsensusError, CorruptionError, fatalError, isLibraryError } from '../../base/errors.ts';
import type { LogStore, LogStoreState, StoreIdentity } from '../../base/ports/log-store.ts';
import type { StoredSnapshot } from '../../base/ports/snapshot-store.ts';
import { isError } from '../../base/realm.ts';
import { Slices } from '../../base/slices.ts';
import { planRecovery, type RecoveryPlan, shouldRestore } from '../../base/storage/recovery-plan.ts';
import { checkNewStore } from '../../base/storage/store-identity.ts';
import { UNREADABLE, type Verdict } from '../../base/verdict.ts';
import { bumpIndexIn, hasRequests } from '../../codec/session-bytes.ts';
import { decodeVerdict } from '../../codec/stored-verdict.ts';
import { blankEntry, type Entry, lastIndexOf, lastLogIdOf } from '../../core/entry.ts';
import { isSameLogId, type LogId, type LogIndex, logId } from '../../core/ids.ts';
import type { StoredMembership } from '../../core/membership/membership.ts';
import type { InitialState } from '../../core/state.ts';
import type { OnDifference } from '../apply/command-cursor.ts';
import { discardLogTo } from '../discard-log.ts';
import { type FoundSnapshot, stateBytesOf } from '../snapshot/snapshots.ts';
import { BULK_TIMEOUT_FACTOR, restoreWithTimeout, withStorageTimeout } from '../storage-timeout.ts';
import { buildSnapshot, type ReplayDeps, replay } from './replay.ts';
import { ReplayCheck, type ReplayCheckDeps } from './replay-check.ts';
import { type StartProgress, StartProgressReporter } from './start-progress.ts';

const READ_BYTES = 4 * 1024 * 1024;

export interface RecoveryDeps extends ReplayDeps, Pick<ReplayCheckDeps, 'acceptedReplays' | 'directory'> {
  readonly onStartProgress: (progress: StartProgress) => void;
  /**
   * Called if the state machine, while it restores the snapshot, reports that this release treats the data differently
   * than the release that wrote it. Without this callback, `ReplayCheck` decides whether the start fails.
   */
  readonly onRestoreDifference?: ((description: string) => void) | undefined;
  /** The result of `logStore.open`. */
  readonly logState: LogStoreState;
  /** The result of `snapshotStore.open`. */
  readonly snapshot: StoredSnapshot | null;
  /** Each removes data that an older release has left. They run only once the state has loaded. */
  readonly cleanups?: readonly (() => Promise<void>)[];
}

type Difference = [at: LogId, description: string];

export type StartState = InitialState & FoundSnapshot;

export interface OpenedStores {
  readonly identity: StoreIdentity;
  readonly initial: StartState;
  /** The highest cluster version that an earlier process has saved. */
  readonly formatVersion: number;
  /** The saved result of comparing this node's state with the other members' states. */
  readonly verdict: Verdict;
  /** Registers a listener for a failed background write of the log. It is also called if one has already failed. */
  readonly onLateFailure: (listener: (error: unknown) => void) => void;
}

/**
 * Opens the log, the snapshot store and the state machine, checks that they belong together, and recovers them.
 * @throws CorruptionError, IdentityError, ReplayDiffersError or StorageError; the caller must close the stores
 */
export async function openStores(deps: Omit<RecoveryDeps, 'logState' | 'snapshot'>): Promise<OpenedStores> {
  const lateFailure = Promise.withResolvers<unknown>();
  const { nodeId, config, logger, logStore, snapshotStore, stateMachine, random } = deps;
  const { clusterName, storageTimeoutMs } = config;
  const onCleanupFailure = (error: unknown): void =>
    logger.warn({ nodeId, error }, 'failed to remove an obsolete file; it is tried again later');
  const logState = await logStore.open({
    nodeId,
    clusterName,
    newInstanceId: random.uniqueId(),
    storageTimeoutMs,
    onFailure: lateFailure.resolve,
    onCleanupFailure,
  });
  const { identity, warning, formatVersion = 1 } = logState;
  if (warning !== undefined) {
    logger.warn({ nodeId }, warning);
  }
  const cleanups: (() => Promise<void>)[] = [];
  const deferCleanup = (cleanup: () => Promise<void>): void => {
    cleanups.push(cleanup);
  };
  const snapshot = await snapshotStore.open(identity, { storageTimeoutMs, onCleanupFailure, deferCleanup });
  const onRepeatedWrite = (error: unknown): void =>
    logger.warn(
      { nodeId, error },
      'a write of the state has failed, and is repeated; if this recurs, verify the state',
    );
  const opening = stateMachine.open(identity, { storageTimeoutMs, onRepeatedWrite });
  const applied = await withStorageTimeout(deps, 'open the state', opening, BULK_TIMEOUT_FACTOR);
  // Throws if the log is new although the state or the snapshot is not, which means that the log was lost.
  checkNewStore(identity, Math.max(applied.lastApplied.index, snapshot?.meta.lastLogId.index ?? 0));
  const initial = await loadInitialState({ ...deps, logState, snapshot, cleanups }).catch((error: unknown) => {
    // An error from the application's `apply` is fatal during the replay, as it is on a running node.
    throw isLibraryError(error) ? error : fatalError(nodeId, error);
  });
  const verdict = await snapshotStore.loadVerdict().then(decodeVerdict, (error: unknown) => {
    if (corruptionIn(error) === null) {
      throw error;
    }
    // The lost verdict may have forbidden this node to serve, so `UNREADABLE` forbids that too.
    return UNREADABLE;
  });
  const onLateFailure: OpenedStores['onLateFailure'] = (listener) => void lateFailure.promise.then(listener);
  return { identity, initial, formatVersion, verdict, onLateFailure };
}

/** A cluster that has had no request has only a few entries, of elections and members. */
const NEW_LOG_MAX = Object.freeze({ entries: 1000, bytes: 1024 * 1024 });

/** A loaded state does not say whether it has had requests, and a new cluster must still wait for its version. */
async function recognizeNewCluster({ logStore, logState, stateMachine }: RecoveryDeps): Promise<void> {
  const { changedIndex, version, versions, requiredVersion } = stateMachine;
  const isShort = changedIndex > 0 && changedIndex <= NEW_LOG_MAX.entries && logState.lastPurged.index === 0;
  if (isShort && version < versions.max && requiredVersion === undefined) {
    const entries = await logStore.read(1, changedIndex + 1, NEW_LOG_MAX.bytes);
    if (entries.some((entry) => lastIndexOf(entry) >= changedIndex) && !entries.some(hasRequests)) {
      stateMachine.noteNoRequests();
    }
  }
}

/**
 * Recovers the opened stores and returns the core's initial state. Every entry that is known to be committed is
 * applied.
 * @throws CorruptionError if the snapshot is corrupt, or the stores contradict each other
 */
export async function loadInitialState(deps: RecoveryDeps): Promise<StartState> {
  const { logStore, logState, stateMachine } = deps;
  const reporter = new StartProgressReporter(deps);
  const positions = { applied: stateMachine.applied().lastApplied, lastPurged: logState.lastPurged };
  const { differences, onDifference } = collectRestoreDifferences(deps);
  if (deps.snapshot !== null && shouldRestore({ snapshot: deps.snapshot.meta.lastLogId, ...positions })) {
    await restore(deps, deps.snapshot, reporter, onDifference);
  }
  const plan = await createPlan(deps);
  throwIfProblem(deps, plan);

  // The check refuses the start if this release computes another state than the previous process did.
  const check = await ReplayCheck.load(deps, plan.committed);
  for (const [at, description] of differences) {
    check.onDifference(at, description, throwRefusal, { isRestore: true });
  }
  const replayed = await replay(deps, check, reporter);
  await recognizeNewCluster(deps);
  let newestSnapshot = replayed.snapshot ?? deps.snapshot;
  let { lastPurged: purged, lastLogId: last } = logState;
  if (plan.bumpTo !== null) {
    newestSnapshot = await bumpState(deps, plan.bumpTo, newestSnapshot);
  }
  if (plan.bumpTo !== null || plan.discardLog) {
    // The state is not at an entry of the log, so the log restarts after the state's position.
    purged = plan.bumpTo ?? plan.applied;
    await discardLogTo(logStore, purged);
    last = purged;
  }

  const snapshot = snapshotIfLogContinues(newestSnapshot, purged);
  const { lastApplied, membership, lastTimeMs } = stateMachine.applied();
  const unapplied = await scanUnapplied(deps, lastApplied.index + 1, last.index);
  const isSnapshotApplied = snapshot !== null && snapshot.meta.lastLogId.index <= lastApplied.index;
  // Without a usable snapshot, the core is told that one ends where the log begins.
  const snapshotId = isSnapshotApplied ? snapshot.meta.lastLogId : purged;
  purged = await runCleanups(deps, purged, snapshotId);
  const storedBytes = storedBytesBetween(logState, snapshotId.index, lastApplied.index);
  return {
    hardState: logState.hardState,
    boundaries: await findBoundaries(logStore, purged, last),
    purged,
    last,
    committed: logState.committed,
    applied: lastApplied,
    sizes: logState.sizes ?? [],
    snapshot: snapshotId,
    snapshotBytes: snapshot?.sizeBytes ?? 0,
    stateBytes: stateMachine.inPlaceSnapshot?.sizeBytes() ?? stateBytesOf(snapshot),
    // The size of the applied entries after the snapshot. After a bump there are none.
    appliedBytes: plan.bumpTo === null ? Math.max(replayed.logBytes, storedBytes) : 0,
    membership,
    logMemberships: unapplied.memberships,
    lastTimeMs: Math.max(lastTimeMs, unapplied.lastTimeMs),
  };
}

/**
 * Returns the callback for the differences that the state machine reports during the restore. Unless the caller handles
 * them, they wait in `differences` for the `ReplayCheck`, which can be created only after the restore.
 */
function collectRestoreDifferences(deps: RecoveryDeps): { differences: Difference[]; onDifference: OnDifference } {
  const differences: Difference[] = [];
  const onDifference: OnDifference = (at, description) => {
    if (deps.onRestoreDifference === undefined) {
      differences.push([at, description]);
    } else {
      deps.onRestoreDifference(description);
    }
  };
  return { differences, onDifference };
}

/**
 * Sums the log store's sizes of the entries in `(after, upTo]`. The replay's own count may be too low: with a snapshot
 * at 50 and a durable state at 90, it omits entries 51 to 90.
 */
function storedBytesBetween({ sizes = [] }: LogStoreState, after: LogIndex, upTo: LogIndex): number {
  const inRange = sizes.filter(({ lastIndex }) => lastIndex > after && lastIndex <= upTo);
  return inRange.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0);
}

/** Returns `null` for a snapshot that is useless, because entries after it have been purged. */
function snapshotIfLogContinues(snapshot: StoredSnapshot | null, purged: LogId): StoredSnapshot | null {
  return snapshot !== null && snapshot.meta.lastLogId.index >= purged.index ? snapshot : null;
}

function throwRefusal(refusal: Error): never {
  throw refusal;
}

/**
 * Runs `deps.cleanups`, and returns the last purged position. If there are any, the log is first purged as far as
 * `maxInSnapshotLogToKeep` allows. Say an older release has left a snapshot at 1000 and the log from 1. A new member,
 * or a start without the snapshot, would apply those old entries with today's code, and might get another state. The
 * purge comes first, because after a crash the leftover data is the only sign that it is still needed.
 */
async function runCleanups(deps: RecoveryDeps, purged: LogId, snapshot: LogId): Promise<LogId> {
  const { config, logStore, cleanups = [] } = deps;
  const upToIndex = snapshot.index - config.maxInSnapshotLogToKeep;
  let upTo = purged;
  if (cleanups.length > 0 && upToIndex > purged.index) {
    upTo = await readLogId(logStore, upToIndex);
    await logStore.purge(upTo);
  }
  for (const cleanup of cleanups) {
    await withStorageTimeout(deps, 'remove obsolete data', cleanup(), BULK_TIMEOUT_FACTOR);
  }
  return upTo;
}

async function restore(
  deps: RecoveryDeps,
  snapshot: StoredSnapshot,
  reporter: StartProgressReporter,
  onDifference: OnDifference,
): Promise<void> {
  const reader = await deps.snapshotStore.latest();
  if (reader === null) {
    throw new CorruptionError(`snapshot ${snapshot.meta.id} was found at startup, but cannot be opened`);
  }
  async function* withProgress(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array, void> {
    let done = 0;
    for await (const chunk of chunks) {
      yield chunk;
      done += chunk.byteLength;
      reporter.report({ step: 'restore', done, total: snapshot.sizeBytes });
    }
  }
  try {
    await restoreWithTimeout(deps, snapshot, withProgress(reader.chunks(0)), onDifference);
  } catch (error) {
    const corruption = corruptionIn(error);
    throw corruption === null ? error : new CorruptionError(`${corruption.message}: ${CORRUPTION_HINT}`, error);
  } finally {
    await reader.close();
  }
}

/**
 * Returns the `CORRUPTION` error in a chain of causes, or `null`. The causes are searched because a state machine may
 * wrap the store's error in its own.
 */
function corruptionIn(error: unknown): Error | null {
  if (!isError(error)) {
    return null;
  }
  return ConsensusError.is(error) && error.code === 'CORRUPTION' ? error : corruptionIn(error.cause);
}

/** Reads the committed, the applied and the last entry, and plans the recovery from them. */
async function createPlan(deps: RecoveryDeps): Promise<RecoveryPlan> {
  const { snapshot, logStore, logState, stateMachine } = deps;
  const { hardState, lastPurged, lastLogId, committed } = logState;
  const entryAt = async (index: LogIndex): Promise<Entry | null> =>
    index > lastPurged.index && index <= lastLogId.index ? await readEntry(logStore, index) : null;
  const applied = stateMachine.applied().lastApplied;
  const committedEntry = committed.index > applied.index ? await entryAt(committed.index) : null;
  const appliedEntry = await entryAt(applied.index);
  const lastEntry = await entryAt(lastLogId.index);
  return planRecovery({
    hardState,
    lastPurged,
    lastLogId,
    committed,
    hasCommittedEntry: committedEntry?.logId.term === committed.term,
    applied,
    entryAtApplied: appliedEntry === null ? null : lastLogIdOf(appliedEntry),
    snapshot: snapshot?.meta.lastLogId ?? null,
    isStateDurable: stateMachine.isDurable,
    bumpIndex: lastEntry === null ? null : bumpIndexIn(lastEntry),
  });
}

function throwIfProblem({ snapshotStore }: RecoveryDeps, plan: RecoveryPlan): void {
  const [problem] = plan.problems;
  if (problem === undefined) {
    return;
  }
  const corrupt = problem.type === 'gap' ? (snapshotStore.listCorrupt?.() ?? []) : [];
  const files = corrupt.map((file) => `${file.location} (${file.problem})`).join(', ');
  const details = files === '' ? '' : `; corrupt snapshots: ${files}`;
  throw new CorruptionError(`${problem.message}${details}: ${problem.remedy}`);
}

/**
 * Completes `restoreBackup` or `recoverQuorum`: moves the state ahead to the index that the tool chose, and makes it
 * durable there, like etcd's `--bump-revision --mark-compacted`. Returns the newest snapshot.
 *
 * ```text
 *   after the recovery   ... 41 request | 42 membership | 43 recovery { bumpIndex: N }
 *   applied              ... 41         | 42            | 43                           | N blank
 *   after the start      snapshot at N, empty log; the next entry is N + 1
 * ```
 *
 * The offline tools cannot do this themselves, because it requires the application's state machine. The recovery entry
 * stays last in the log until the caller purges it, so the next start completes a bump that was interrupted at any
 * point.
 */
async function bumpState(deps: RecoveryDeps, to: LogId, newest: StoredSnapshot | null): Promise<StoredSnapshot | null> {
  const { logStore, logState, stateMachine } = deps;
  if (!isSameLogId(stateMachine.applied().lastApplied, to)) {
    const { timeMs } = await readEntry(logStore, logState.lastLogId.index);
    // `from` and `to` select a range of the entry's indexes. A blank entry has only one.
    const wholeBlankEntry = { entry: blankEntry(to, timeMs), from: 0, to: 1, decoded: null };
    await stateMachine.apply([wholeBlankEntry], null);
  }
  const hasSnapshot = newest !== null && isSameLogId(newest.meta.lastLogId, to);
  return hasSnapshot ? newest : await buildSnapshot(deps);
}

/** Collects the memberships and the latest timestamp of the entries that are not applied yet. */
async function scanUnapplied(
  { logStore, clock, timers }: RecoveryDeps,
  fromIndex: LogIndex,
  lastIndex: LogIndex,
): Promise<{ memberships: readonly StoredMembership[]; lastTimeMs: number }> {
  const memberships: StoredMembership[] = [];
  let lastTimeMs = 0;
  const slices = new Slices(clock, timers);
  let index = fromIndex;
  while (index <= lastIndex) {
    if (slices.isOver) {
      await slices.yield();
    }
    const entries = await logStore.read(index, lastIndex + 1, READ_BYTES);
    if (entries.length === 0) {
      throw missingEntry(index);
    }
    for (const entry of entries) {
      if (!contains(entry, index)) {
        throw missingEntry(index);
      }
      index = lastIndexOf(entry) + 1;
      if (entry.membership !== null) {
        memberships.push({ logId: entry.logId, membership: entry.membership });
      }
      lastTimeMs = Math.max(lastTimeMs, entry.timeMs);
    }
  }
  return { memberships, lastTimeMs };
}

/** Finds the first entry of each term by binary search, which works because terms never decrease along the log. */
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
    const middle = await readLogId(logStore, Math.floor((from.index + to.index) / 2));
    await search(from, middle);
    await search(middle, to);
  };
  if (last.index > purged.index) {
    await search(await readLogId(logStore, purged.index + 1), last);
  }
  return boundaries;
}

async function readLogId(logStore: LogStore, index: LogIndex): Promise<LogId> {
  const entry = await readEntry(logStore, index);
  return logId(entry.logId.term, index);
}

/** Returns the entry that contains `index`. */
async function readEntry(logStore: LogStore, index: LogIndex): Promise<Entry> {
  const maxBytes = 1; // A read returns at least one entry, whatever its size.
  const [entry] = await logStore.read(index, index + 1, maxBytes);
  if (entry === undefined || !contains(entry, index)) {
    throw missingEntry(index);
  }
  return entry;
}

function contains(entry: Entry, index: LogIndex): boolean {
  return entry.logId.index <= index && index <= lastIndexOf(entry);
}

function missingEntry(index: LogIndex): CorruptionError {
  return new CorruptionError(`the log store did not return entry ${index}, although it is within the log's bounds`);
}
