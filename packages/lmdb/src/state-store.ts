/** One state: its environment on the disk, and the changes that are not written to it yet. */

import { type AppliedState, ConsensusError, type StateRecord, StorageError } from 'zlayer-consensus';
import { ChangeLayer, RemovedRuns } from './change-layer.ts';
import type { RowChange } from './sorted-changes.ts';
import { mergedRows } from './sorted-changes.ts';
import type { StateEnvironment } from './state-environment.ts';
import { RECORDS, RECORDS_RANGE, type RowKey, type RowRange } from './state-key.ts';
import { StateView } from './state-snapshot.ts';
import type { StateRows } from './state-transaction.ts';

/** When so much was applied, it is written. */
const WRITE_AFTER = Object.freeze({ entries: 4096, changes: 2048, bytes: 2 * 1024 * 1024 });

/** When so many changes wait for a write under way, nothing more is applied. */
const PENDING_MAX = Object.freeze({ changes: 4096, bytes: 8 * 1024 * 1024 });

/**
 * Changes are kept in memory and written in large groups, each with the record of how far the state is, in one LMDB
 * transaction. So what is on the disk is always the state after some entry, though not the last one:
 *
 * ```text
 *   log           1 ............................ durable ...... last
 *   in memory     1 .................... applied                        what reads and applies see
 *   on the disk   1 ........ written                                    where a restarted node goes on, from its log
 *   snapshot      1 ... taken from what is written; the log is kept from here on
 * ```
 *
 * That is safe because an entry is applied only when this node's log has it on the disk, and the log is cut only up to
 * a snapshot or a `sync`, which both wait for what they cover to be written: what is not written is always in the log.
 *
 * Why not a transaction for every call of `apply`: each would cost two more device writes in the way of every answer,
 * on the disk that the log needs, and a page for every row with a random key (a group shares them). Why not LMDB
 * without syncing: its file may be corrupt after a power failure (`noSync`), or nothing is won (`noMetaSync` still
 * syncs the data of each commit).
 */
export class StateStore implements StateRows {
  readonly environment: StateEnvironment;
  readonly #onWriteEnd: () => void;
  readonly #views = new Set<StateView>();
  readonly #removed = new RemovedRuns();
  readonly #unused = Promise.withResolvers<void>();
  #applied: AppliedState;
  #written: AppliedState;
  #pending = new ChangeLayer();
  /** What the write under way writes, or the last one could not. */
  #writing: ChangeLayer | null = null;
  #write: Promise<void> | null = null;
  #failure: ConsensusError | null = null;
  #isRetired = false;

  /** `onWriteEnd` is called when a write has ended, well or not. */
  constructor(environment: StateEnvironment, onWriteEnd: () => void) {
    this.environment = environment;
    this.#onWriteEnd = onWriteEnd;
    this.#applied = environment.applied();
    this.#written = this.#applied;
  }

  get applied(): AppliedState {
    return this.#applied;
  }

  /** May more be applied now? After a failure too: it fails at once then. */
  get hasCapacity(): boolean {
    return this.#write === null || !exceeds(this.#pending, PENDING_MAX);
  }

  get(key: RowKey): Uint8Array | null {
    let change = this.#pending.get(key);
    if (change === undefined) {
      change = this.#writing?.get(key);
    }
    return change === undefined ? this.environment.get(key) : change;
  }

  sources(range: RowRange): readonly Iterator<RowChange, unknown>[] {
    return [this.#removed.rows(range, (rest) => this.#layers(rest))];
  }

  #layers(range: RowRange): readonly Iterator<RowChange, unknown>[] {
    return [...this.#pending.sources(range), ...(this.#writing?.sources(range) ?? []), this.environment.rows(range)];
  }

  /** What the library keeps in the state. */
  *records(): Generator<StateRecord, void> {
    for (const [key, bytes] of mergedRows(this.#layers(RECORDS_RANGE), false)) {
      yield [key.slice(RECORDS.length), bytes];
    }
  }

  /** @throws ConsensusError when a write has failed or the store was closed: nothing may be applied any more */
  check(): void {
    if (this.#failure !== null) {
      throw this.#failure;
    }
  }

  /** Takes over what a group of entries changed, and the layer that tells it. */
  commit(changes: ChangeLayer, applied: AppliedState): void {
    for (const [key, value] of changes.entries()) {
      if (value !== null) {
        this.#removed.onPut(key);
      }
    }
    if (this.#pending.count === 0) {
      this.#pending = changes;
    } else {
      this.#absorb(changes);
    }
    this.#applied = applied;
    this.#writeIfFull();
  }

  /** Resolves when what is applied now is on the disk. */
  async flush(): Promise<void> {
    const { index } = this.#applied.lastApplied;
    this.check();
    while (this.#written.lastApplied.index < index) {
      this.#startWrite();
      await this.#write;
      this.check();
    }
  }

  /** As `flush`; resolves with the bytes that the rows take on the disk. */
  async sync(): Promise<number> {
    await this.flush();
    this.check();
    return this.environment.usedBytes();
  }

  /** A view of at least what is applied now, once that is on the disk. */
  async view(): Promise<StateView> {
    await this.flush();
    this.check();
    const view = new StateView(this.environment, () => {
      this.#views.delete(view);
      this.#closeIfUnused();
    });
    this.#views.add(view);
    return view;
  }

  /**
   * Nothing is applied or viewed any more: `reason` tells why. Resolves when the environment is closed, which is after
   * the last view was.
   */
  async retire(reason: ConsensusError): Promise<void> {
    // From now on no write is started, and what waits for one is told.
    this.#failure ??= reason;
    this.#isRetired = true;
    await this.#write;
    this.#closeIfUnused();
    await this.#unused.promise;
    await this.environment.close();
  }

  /** Views can't be read any more. */
  closeViews(): void {
    for (const view of this.#views) {
      view.invalidate();
    }
  }

  #absorb(changes: ChangeLayer): void {
    try {
      this.#pending.absorb(changes);
    } catch (error) {
      // A part of a group must never reach the disk.
      this.#failure = new StorageError('changes could not be kept in memory', error);
      throw this.#failure;
    }
  }

  #writeIfFull(): void {
    const entries = this.#applied.lastApplied.index - this.#written.lastApplied.index;
    if (entries >= WRITE_AFTER.entries || exceeds(this.#pending, WRITE_AFTER)) {
      this.#startWrite();
    }
  }

  #startWrite(): void {
    if (this.#write !== null || this.#failure !== null) {
      return;
    }
    const [changes, applied] = [this.#pending, this.#applied];
    this.#writing = changes;
    this.#pending = new ChangeLayer();
    this.#write = this.#finishWrite(this.environment.write(changes.entries(), applied), applied);
  }

  async #finishWrite(write: Promise<void>, applied: AppliedState): Promise<void> {
    try {
      await write;
      this.#written = applied;
      this.#writing = null;
    } catch (error) {
      this.#failure = ConsensusError.is(error) ? error : new StorageError('the state could not be written', error);
    }
    this.#write = null;
    if (this.#failure === null) {
      this.#writeIfFull();
    }
    this.#onWriteEnd();
  }

  #closeIfUnused(): void {
    if (this.#isRetired && this.#views.size === 0) {
      this.#unused.resolve();
    }
  }
}

/** Are these changes worth a write by themselves? Then no more should be added before they are committed. */
export function fillsWrite(changes: ChangeLayer): boolean {
  return exceeds(changes, WRITE_AFTER);
}

function exceeds(layer: ChangeLayer, limit: { readonly changes: number; readonly bytes: number }): boolean {
  return layer.count >= limit.changes || layer.sizeBytes >= limit.bytes;
}
