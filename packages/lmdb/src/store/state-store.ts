/** A write-back cache over an LMDB environment: the state on disk, plus the changes that are not written yet. */

import { dirname } from 'node:path';
import { ConsensusError, StorageError } from 'zlayer-consensus';
import type { AppliedState, SizedChecksum, StateRecord } from 'zlayer-consensus/ports';
import { backgroundTimers, heapForStateBytes, hex, systemClock, systemFileSystem } from 'zlayer-consensus/toolkit';
import { lmdbError } from '../disk/lmdb-errors.ts';
import { SLICED_CLUSTER_VERSION, writeInSlices } from '../disk/sliced-write.ts';
import type { StateEnvironment } from '../disk/state-environment.ts';
import type { ChangeLayer } from '../rows/change-layer.ts';
import { checkTotal, type RowSums, RunningSums, sumsOf } from '../rows/row-sums.ts';
import { mergedChanges, mergedRows, type Row, type RowChange } from '../rows/sorted-changes.ts';
import { ALL_ROWS, RECORDS, RECORDS_RANGE, type RowKey } from '../rows/state-key.ts';
import { CLUSTER_VERSION_RECORD, versionIn } from '../rows/stored-versions.ts';
import { firstRows, StateView } from '../snapshots/state-snapshot.ts';
import { BufferedRows } from './buffered-rows.ts';
import type { ChangeWindow } from './change-window.ts';
import type { RecentChanges } from './tracked-reads.ts';
import { WritePolicy } from './write-policy.ts';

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
 * Buffers changes in memory and writes them in large windows. Each window is written atomically together with the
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
 * random keys it would also write one page per row, whereas the rows of a window share pages. Running LMDB without
 * syncing does not help: with `noSync` a power failure can corrupt the file, and `noMetaSync` still syncs the data of
 * every commit.
 */
export class StateStore {
  readonly environment: StateEnvironment;
  readonly rows: BufferedRows;
  /** See `ChangeLayer.derived`. Each group passes it on to the next. */
  readonly derived: Map<RowKey, unknown> = new Map();
  /**
   * True while changes are kept in memory instead of being written, except by `flush`. See `StateMachine.holdWrites`.
   */
  isHeld = false;
  /** `null` until a watch needs them. */
  recentChanges: RecentChanges | null = null;
  /** Set it to start the next write without waiting for a full window. That write clears it. */
  isWriteDue = false;
  readonly #onCommit: (durationMs: number) => void;
  readonly #policy = new WritePolicy(heapForStateBytes());
  readonly #views = new Set<StateView>();
  readonly #viewsClosed = Promise.withResolvers<void>();
  #applied: AppliedState;
  #written: AppliedState;
  /** The applied index when the pending window began, and the time that its entries have taken. */
  #windowIndex: number;
  #applyMs = 0;
  #write: Promise<void> | null = null;
  /** The share of the write in flight that is done. */
  #progress = 0;
  /**
   * The sums of all applied rows. A change subtracts the hash of the value that it replaces. If a faulty disk has returned
   * an outdated value, the total therefore stays wrong, which the scrub finds even if the row is gone by then.
   */
  #sums: RunningSums;
  #scrubDueMs = Number.NEGATIVE_INFINITY;
  #failure: ConsensusError | null = null;
  #isRetired = false;

  /** @param onCommit Called after every LMDB transaction, whether it succeeded or failed, with the time that it took. */
  constructor(environment: StateEnvironment, onCommit: (durationMs: number) => void) {
    this.environment = environment;
    this.rows = new BufferedRows(environment);
    this.#onCommit = onCommit;
    this.#applied = environment.applied();
    this.#written = this.#applied;
    this.#windowIndex = this.#applied.lastApplied.index;
    this.#sums = new RunningSums(environment.sums());
    this.#readStoredVersion();
  }

  get applied(): AppliedState {
    return this.#applied;
  }

  /** True if applies may continue. Also true after a failure, so that waiting applies fail instead of hanging. */
  get hasCapacity(): boolean {
    if (this.#write === null) {
      return true;
    }
    const { pending, writingBytes } = this.rows;
    return !this.#policy.isOversized(writingBytes) && !this.#policy.mustWait(pending, this.#progress);
  }

  /** Yields the library's named records, such as client sessions. */
  *records(): Generator<StateRecord, void> {
    for (const [key, bytes] of mergedRows(this.rows.sources(RECORDS_RANGE), false)) {
      yield [key.slice(RECORDS.length), bytes.slice()];
    }
  }

  /** @throws ConsensusError if a write has failed or the store was retired, so that nothing more can be applied */
  check(): void {
    if (this.#failure !== null) {
      throw this.#failure;
    }
  }

  /** Adds the changes of a group of entries, which began to be applied at `startedMs`. */
  commit(changes: ChangeLayer, applied: AppliedState, startedMs: number): void {
    try {
      this.rows.add(changes.entries(), this.#sums, (error) => this.#fail(error));
    } catch (error) {
      // Only some of the changes were added, and a partial group must never be written.
      this.#failure = new StorageError('changes could not be buffered in memory', error);
      throw this.#failure;
    }
    this.recentChanges?.add(changes.keys);
    this.#applied = applied;
    this.#applyMs += systemClock.nowMs() - startedMs;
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

  /** The checksum of everything applied so far; `null` while the total is unknown. */
  checksum(): SizedChecksum | null {
    this.check();
    const { total } = this.#sums.current;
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
      if (this.#sums.current.total !== null || steps === CONVERSION_STEPS) {
        break;
      }
      await new Promise<void>((resolve) => backgroundTimers.scheduleImmediate(resolve));
    }
    if (!this.#isRetired) {
      this.check();
    }
  }

  /** Reads the free space of the disk, which limits the windows. */
  async measureRoom(): Promise<void> {
    const directory = dirname(this.environment.path);
    const freeBytes = await systemFileSystem.freeBytes(directory).catch((error: unknown) => {
      throw lmdbError('read the free space', directory, error);
    });
    this.#policy.setFreeBytes(freeBytes);
  }

  /** Writes a large window early if the disk has filled since the last call. */
  async watchRoom(): Promise<void> {
    if (this.#policy.needsFreeBytes(this.rows.pending)) {
      await this.measureRoom();
      this.#writeIfFull();
    }
  }

  #scrubStep(): void {
    const { total, scrubbed, scrubbedKey } = this.#sums.current;
    const changes = firstRows(
      mergedChanges(this.rows.sources({ ...ALL_ROWS, from: scrubbedKey, isAfterFrom: true }), false),
    );
    const last = changes.at(-1);
    if (last !== undefined) {
      this.#sums.addScrubbed(
        changes.filter((change): change is Row => change[1] !== null),
        last[0],
      );
      return;
    }
    checkTotal(scrubbed, total, this.environment.path);
    this.#sums = new RunningSums(sumsOf(scrubbed));
    this.#scrubDueMs = systemClock.nowMs() + SCRUB_PAUSE_MS;
    // The state's first checksum must be stored even if nothing changes.
    this.isWriteDue ||= total === null;
    this.#writeIfFull();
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

  #writeIfFull(): void {
    const { count, sizeBytes, removalCount } = this.rows.pending;
    const entryCount = this.#applied.lastApplied.index - this.#windowIndex;
    const window = { count, sizeBytes, removalCount, entryCount, applyMs: this.#applyMs };
    const mustWrite = this.isHeld ? this.#policy.overflowsHold(window) : this.isWriteDue || this.#policy.isFull(window);
    if (mustWrite) {
      this.#startWrite();
    }
  }

  #startWrite(): void {
    if (this.#write !== null || this.#failure !== null) {
      return;
    }
    this.isWriteDue = false;
    this.#windowIndex = this.#applied.lastApplied.index;
    this.#applyMs = 0;
    const window = this.rows.beginWrite(this.#written.lastApplied.index);
    this.#write = this.#runWrite(window, this.#applied, this.#sums.current);
  }

  async #runWrite(window: ChangeWindow, applied: AppliedState, sums: RowSums): Promise<void> {
    let startedMs = systemClock.nowMs();
    try {
      for await (const progress of this.#transactionsOf(window, applied, sums)) {
        this.#progress = progress;
        if (progress < 1) {
          this.#onCommit(systemClock.nowMs() - startedMs);
          startedMs = systemClock.nowMs();
        }
      }
      this.#readStoredVersion();
      this.#written = applied;
      this.rows.endWrite();
    } catch (error) {
      this.#fail(error);
    }
    const durationMs = systemClock.nowMs() - startedMs;
    this.#write = null;
    this.#progress = 0;
    this.#writeIfFull();
    this.#onCommit(durationMs);
  }

  /** Yields the share of the window that is written, after each transaction. */
  async *#transactionsOf(window: ChangeWindow, applied: AppliedState, sums: RowSums): AsyncGenerator<number, void> {
    const changes = (): Iterable<RowChange> => window.changesIn(ALL_ROWS);
    if (this.#policy.isSliced(window)) {
      yield* writeInSlices(this.environment, { changes, count: window.count, applied, sums });
    } else {
      await this.environment.write(changes(), applied, sums);
    }
  }

  #readStoredVersion(): void {
    this.#policy.canSlice ||=
      versionIn(this.environment.get(RECORDS + CLUSTER_VERSION_RECORD)) >= SLICED_CLUSTER_VERSION;
  }

  #closeIfUnused(): void {
    if (this.#isRetired && this.#views.size === 0) {
      this.#viewsClosed.resolve();
    }
  }
}
