/** A write-back cache over an LMDB environment: the state on disk, plus the changes that are not written yet. */

import { ConsensusError, StorageError } from 'zlayer-consensus';
import type { AppliedState, SizedChecksum, StateRecord } from 'zlayer-consensus/ports';
import { backgroundTimers, hex, systemClock } from 'zlayer-consensus/toolkit';
import type { StateEnvironment } from '../disk/state-environment.ts';
import { ChangeLayer, RemovedRuns } from '../rows/change-layer.ts';
import {
  addChanges,
  addRows,
  checkTotal,
  type RowSum,
  type RowSums,
  type SumChange,
  sumOfRow,
  sumsOf,
} from '../rows/row-sums.ts';
import type { RowChange } from '../rows/sorted-changes.ts';
import { mergedRows } from '../rows/sorted-changes.ts';
import { ALL_ROWS, RECORDS, RECORDS_RANGE, type RowKey, type RowRange } from '../rows/state-key.ts';
import type { StateRows } from '../rows/state-transaction.ts';
import { firstRows, StateView } from '../snapshots/state-snapshot.ts';

/**
 * A write starts when the pending changes reach any of these thresholds. The thresholds are a trade-off. Larger batches
 * write less for scattered keys, because more rows share a page. But they block the event loop for longer, and make the
 * replay after a crash longer.
 */
const WRITE_AFTER = Object.freeze({ entries: 4096, changes: 8192, bytes: 2 * 1024 * 1024 });

/** A group of entries ends when its changes reach either of these limits, so that the event loop gets a turn. */
const GROUP_MAX = Object.freeze({ changes: 2048, bytes: WRITE_AFTER.bytes });

/**
 * Changed rows are hashed when there are this many, and not all at once when a write starts. Reading and hashing them
 * would take three quarters of the time for which a write blocks the event loop.
 */
const HASH_AFTER_CHANGES = 1024;

/** While a write is in flight, applies pause when the pending changes reach either of these limits. */
const PENDING_MAX = Object.freeze({ changes: 8192, bytes: 8 * 1024 * 1024 });

/**
 * The size at which pending changes are written even while `isHeld` is set, so that they fit in memory. Writes are held
 * during the replay at startup, so that nothing is stored if the node finds the replay's result wrong. A crash loses
 * far fewer changes than this. By the time a replay reaches this size, it has therefore passed every entry that the
 * previous process had applied.
 */
const HELD_BYTES_MAX = 64 * 1024 * 1024;

/**
 * The limits of the cache that holds the hashes of recently written rows: its total size, and the assumed overhead of
 * one entry. Without the cache, updating the checksum must read and hash the old row, which adds a third to the cost of
 * a write.
 */
const RECENT_SUMS = Object.freeze({ bytesMax: 4 * 1024 * 1024, entryBytes: 100 });

const CHECKSUM_METHOD = 'zlayer-lmdb-sum/1';

/**
 * The pause between two scrubs, so that a small state is not read all the time. A *scrub* gradually reads all rows and
 * compares them with the stored checksum.
 */
const SCRUB_PAUSE_MS = 60_000;

/**
 * The number of steps per call of `scrub` while the state has no checksum. A state that release 0.1.0 has written gets
 * its checksum from its first scrub, so that scrub runs faster than usual.
 */
const CONVERSION_STEPS = 32;

/**
 * Buffers changes in memory and writes them in large batches. Each batch is one LMDB transaction that includes the
 * applied position, so the disk always holds the state after some entry, though not necessarily the last:
 *
 * ```text
 *   log           1 ............................ durable ...... last
 *   in memory     1 .................... applied                        what reads and applies see
 *   on disk       1 ........ written                                    where a restarted node resumes from its log
 *   purged        1 ...                                                  never beyond the written state
 * ```
 *
 * This is safe because unwritten changes can always be replayed from the log: an entry is applied only after it is
 * durable in this node's log, and the log is purged only up to a `flush` or a snapshot, both of which wait for the
 * write.
 *
 * A transaction per `apply` call would add two device writes to every response, on the disk that the log needs. With
 * random keys it would also write one page per row, whereas the rows of a batch share pages. Running LMDB without
 * syncing does not help: with `noSync` a power failure can corrupt the file, and `noMetaSync` still syncs the data of
 * every commit.
 */
export class StateStore implements StateRows {
  readonly environment: StateEnvironment;
  /**
   * True while changes are kept in memory instead of being written, except by `flush`. See `StateMachine.holdWrites`.
   */
  isHeld = false;
  /** Set it to start the next write without waiting for a full batch. That write clears it. */
  isWriteDue = false;
  readonly #onWriteEnd: (durationMs: number) => void;
  readonly #views = new Set<StateView>();
  readonly #removed = new RemovedRuns();
  readonly #viewsClosed = Promise.withResolvers<void>();
  #applied: AppliedState;
  #written: AppliedState;
  #pending = new ChangeLayer();
  /** The changes of the write in flight, or of the last write if it failed. */
  #writing: ChangeLayer | null = null;
  #write: Promise<void> | null = null;
  /**
   * The sums of the row hashes without the changes in `#pending`. The scrub therefore still checks a stored row that a
   * command has read and replaced. If that row was outdated, the states of the nodes can be equal nevertheless.
   */
  #sums: RowSums;
  /** How the rows in `#pending` change the sums. Missing or outdated for the rows in `#unhashed`. */
  readonly #pendingSums = new Map<RowKey, SumChange>();
  /** The rows in `#pending` that have changed since they were last hashed. */
  readonly #unhashed = new Set<RowKey>();
  /** A cache of the hashes and sizes of recently changed rows. It is emptied when it is full. */
  readonly #recentSums = new Map<RowKey, RowSum>();
  #recentBytes = 0;
  #scrubDueMs = Number.NEGATIVE_INFINITY;
  #failure: ConsensusError | null = null;
  #isRetired = false;

  /** @param onWriteEnd Called after every write, whether it succeeded or failed, with the time that it took. */
  constructor(environment: StateEnvironment, onWriteEnd: (durationMs: number) => void) {
    this.environment = environment;
    this.#onWriteEnd = onWriteEnd;
    this.#applied = environment.applied();
    this.#written = this.#applied;
    this.#sums = environment.sums();
  }

  get applied(): AppliedState {
    return this.#applied;
  }

  /** True if applies may continue. Also true after a failure, so that waiting applies fail instead of hanging. */
  get hasCapacity(): boolean {
    return this.#write === null || !exceeds(this.#pending, PENDING_MAX);
  }

  get(key: RowKey): Uint8Array | null {
    const change = this.#pending.get(key);
    return change === undefined ? this.#getBelowPending(key) : change;
  }

  #getBelowPending(key: RowKey): Uint8Array | null {
    const change = this.#writing?.get(key);
    return change === undefined ? this.environment.get(key) : change;
  }

  count(range: RowRange): number {
    const writing = this.#isWriteInvisible() ? this.#writing : null;
    return (
      this.environment.count(range) +
      (writing?.addedRows(range, (key) => this.environment.get(key)) ?? 0) +
      this.#pending.addedRows(range, (key) => this.#getBelowPending(key))
    );
  }

  /** True if the environment lacks the changes of `#writing`. Reads may see a commit before its promise resolves. */
  #isWriteInvisible(): boolean {
    return this.#writing !== null && this.environment.applied().lastApplied.index === this.#written.lastApplied.index;
  }

  sources(range: RowRange): readonly Iterator<RowChange, unknown>[] {
    return [this.#removed.rows(range, (rest) => this.#layers(rest))];
  }

  #layers(range: RowRange): readonly Iterator<RowChange, unknown>[] {
    return [...this.#pending.sources(range), ...(this.#writing?.sources(range) ?? []), this.environment.rows(range)];
  }

  /** Yields the library's named records, such as client sessions. */
  *records(): Generator<StateRecord, void> {
    for (const [key, bytes] of mergedRows(this.#layers(RECORDS_RANGE), false)) {
      yield [key.slice(RECORDS.length), bytes];
    }
  }

  /** @throws ConsensusError if a write has failed or the store was retired, so that nothing more can be applied */
  check(): void {
    if (this.#failure !== null) {
      throw this.#failure;
    }
  }

  /** Adds the changes of a group of entries. The store takes ownership of `changes`. */
  commit(changes: ChangeLayer, applied: AppliedState): void {
    for (const [key, value] of changes.entries()) {
      if (value !== null) {
        this.#removed.onPut(key);
      }
      this.#unhashed.add(key);
    }
    if (this.#pending.count === 0) {
      this.#pending = changes;
    } else {
      this.#absorb(changes);
    }
    this.#applied = applied;
    if (this.#unhashed.size >= HASH_AFTER_CHANGES) {
      this.#hashChanges();
    }
    this.#writeIfFull();
  }

  /** Resolves when everything applied so far is durable. */
  async flush(): Promise<void> {
    const { index } = this.#applied.lastApplied;
    this.check();
    while (this.#written.lastApplied.index < index) {
      this.#startWrite();
      await this.#write;
      this.check();
    }
  }

  /** Like `flush`, but resolves with the size of the rows on disk, in bytes. */
  async sync(): Promise<number> {
    await this.flush();
    this.check();
    return this.environment.usedBytes();
  }

  /** Flushes, then returns a view that includes at least everything applied before the call. */
  async view(): Promise<StateView> {
    await this.flush();
    return this.#openView();
  }

  /** The checksum of everything applied so far; `null` while the total is unknown. It reads only the changed rows. */
  checksum(): SizedChecksum | null {
    this.#hashChanges();
    this.check();
    const { total } = addChanges(this.#sums, this.#pendingSums);
    return total && { method: CHECKSUM_METHOD, value: hex(total.hash), sizeBytes: total.sizeBytes };
  }

  /**
   * Continues the scrub (`row-sums.ts`) by 64 KiB, if one is due.
   * @throws ConsensusError if this store has failed, for example because this or an earlier call found it corrupt
   */
  async scrub(): Promise<void> {
    let steps = 0;
    while (this.#failure === null && systemClock.nowMs() >= this.#scrubDueMs) {
      steps += 1;
      try {
        this.#scrubStep();
      } catch (error) {
        this.#fail(error);
      }
      if (this.#sums.total !== null || steps === CONVERSION_STEPS) {
        break;
      }
      await new Promise<void>((resolve) => backgroundTimers.scheduleImmediate(resolve));
    }
    if (!this.#isRetired) {
      this.check();
    }
  }

  #scrubStep(): void {
    const { total, scrubbed, scrubbedKey } = this.#sums;
    const stored = this.environment.rows({ ...ALL_ROWS, from: scrubbedKey, isAfterFrom: true });
    const writing = this.#writing?.sources({ ...ALL_ROWS, from: `${scrubbedKey}\0` }) ?? [];
    const rows = firstRows(mergedRows([...writing, stored], false));
    const last = rows.at(-1);
    if (last !== undefined) {
      this.#sums = { total, scrubbed: addRows(scrubbed, rows), scrubbedKey: last[0] };
      return;
    }
    checkTotal(scrubbed, total, this.environment.path);
    this.#sums = sumsOf(scrubbed);
    this.#scrubDueMs = systemClock.nowMs() + SCRUB_PAUSE_MS;
    // The state's first checksum must be stored even if nothing changes.
    this.isWriteDue ||= total === null;
    this.#writeIfFull();
  }

  /** Brings `#pendingSums` up to date, or fails the store. */
  #hashChanges(): void {
    if (this.#failure !== null) {
      return;
    }
    try {
      for (const key of this.#unhashed) {
        const before = this.#pendingSums.get(key)?.before ?? this.#sumBelowPending(key);
        const after = sumOfRow(key, this.get(key));
        this.#pendingSums.set(key, { before, after });
        this.#cacheSum(key, after);
      }
      this.#unhashed.clear();
    } catch (error) {
      this.#fail(error);
    }
  }

  /** Valid only for a row that is not in `#pendingSums`, because the cache has the new sums of those rows. */
  #sumBelowPending(key: RowKey): RowSum {
    return this.#recentSums.get(key) ?? sumOfRow(key, this.#getBelowPending(key));
  }

  #cacheSum(key: RowKey, after: RowSum): void {
    const { size } = this.#recentSums;
    // Do not cache removed rows, such as the rows of ended sessions. They would fill the cache even if the state is
    // small.
    if (after.sizeBytes === 0) {
      this.#recentSums.delete(key);
    } else {
      this.#recentSums.set(key, after);
    }
    const addedEntries = this.#recentSums.size - size;
    this.#recentBytes += addedEntries * (RECENT_SUMS.entryBytes + key.length);
    if (this.#recentBytes > RECENT_SUMS.bytesMax) {
      this.#recentSums.clear();
      this.#recentBytes = 0;
    }
  }

  #openView(): StateView {
    this.check();
    const view = new StateView(this.environment, {
      onReleased: () => {
        this.#views.delete(view);
        this.#closeIfUnused();
      },
      onCorruption: (error) => this.#fail(error),
    });
    this.#views.add(view);
    return view;
  }

  #fail(error: unknown): void {
    this.#failure ??= ConsensusError.is(error) ? error : new StorageError('the state could not be written', error);
  }

  /**
   * Makes all further applies and new views fail with `reason`. Resolves once the last open view and then the
   * environment have been closed.
   */
  async retire(reason: ConsensusError): Promise<void> {
    // No new write starts after this, and pending flushes reject.
    this.#failure ??= reason;
    this.#isRetired = true;
    await this.#write;
    this.#closeIfUnused();
    await this.#viewsClosed.promise;
    await this.environment.close();
  }

  /** Invalidates all open views. */
  closeViews(): void {
    for (const view of this.#views) {
      view.invalidate();
    }
  }

  #absorb(changes: ChangeLayer): void {
    try {
      this.#pending.absorb(changes);
    } catch (error) {
      // Only some of the changes were absorbed, and a partial group must never be written.
      this.#failure = new StorageError('changes could not be buffered in memory', error);
      throw this.#failure;
    }
  }

  #writeIfFull(): void {
    const entries = this.#applied.lastApplied.index - this.#written.lastApplied.index;
    const isFull = this.isWriteDue || entries >= WRITE_AFTER.entries || exceeds(this.#pending, WRITE_AFTER);
    const mustWrite = this.isHeld ? this.#pending.sizeBytes >= HELD_BYTES_MAX : isFull;
    if (mustWrite) {
      this.#startWrite();
    }
  }

  #startWrite(): void {
    if (this.#write !== null) {
      return;
    }
    this.#hashChanges();
    if (this.#failure !== null) {
      return;
    }
    this.#sums = addChanges(this.#sums, this.#pendingSums);
    this.#pendingSums.clear();
    const changes = this.#pending;
    const applied = this.#applied;
    this.isWriteDue = false;
    this.#writing = changes;
    this.#pending = new ChangeLayer();
    this.#write = this.#finishWrite(this.environment.write(changes.entries(), applied, this.#sums), applied);
  }

  async #finishWrite(write: Promise<void>, applied: AppliedState): Promise<void> {
    const startedMs = systemClock.nowMs();
    try {
      await write;
      this.#written = applied;
      this.#writing = null;
    } catch (error) {
      this.#fail(error);
    }
    const durationMs = systemClock.nowMs() - startedMs;
    this.#write = null;
    if (this.#failure === null) {
      this.#writeIfFull();
    }
    this.#onWriteEnd(durationMs);
  }

  #closeIfUnused(): void {
    if (this.#isRetired && this.#views.size === 0) {
      this.#viewsClosed.resolve();
    }
  }
}

/** True if the changes of a group of entries should be committed before more are added. */
export function fillsGroup(changes: ChangeLayer): boolean {
  return exceeds(changes, GROUP_MAX);
}

function exceeds(layer: ChangeLayer, limit: { readonly changes: number; readonly bytes: number }): boolean {
  return layer.count >= limit.changes || layer.sizeBytes >= limit.bytes;
}
