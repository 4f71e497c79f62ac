/**
 * The journal: writes the records of all groups of a host to one `LogStore`, in shared batches. It is read only at
 * startup.
 */

import type { LogIndex } from 'zlayer-consensus';
import { CorruptionError, StorageError } from 'zlayer-consensus';
import type { Entry, HardState, LogStore, LogStoreState, Timers } from 'zlayer-consensus/ports';
import { logId, normalEntry } from 'zlayer-consensus/ports';
import type { GroupId } from './group-image.ts';
import {
  decodePayload,
  type EncodedRecord,
  encodePayload,
  type JournalRecord,
  RECORD_HEADER_BYTES,
} from './journal-format.ts';

/** The term of every entry in the underlying stores, which take no part in elections. */
export const STORE_TERM = 1;

/** The target size of an underlying entry, and of a read during the replay. */
const ENTRY_BYTES: number = 1024 * 1024;

/** A point in the journal, up to which it can later be purged. */
export interface JournalMark {
  readonly index: LogIndex;
  readonly sizeBytes: number;
}

export interface JournalDeps {
  readonly store: LogStore;
  /** The result of `store.open`. */
  readonly state: LogStoreState;
  readonly timers: Pick<Timers, 'scheduleImmediate'>;
  /** Called once, when the journal stops accepting writes because of an error. */
  readonly onFailure: (error: unknown) => void;
}

/** The records that share one atomic append. */
class Batch {
  readonly records: EncodedRecord[] = [];
  /** The store's new hard state, an upper bound of those of all groups (`host-loss.ts`). Saved before the records. */
  hardState: HardState | null = null;
  readonly durable: PromiseWithResolvers<void> = Promise.withResolvers();
  /** Resolves after `durable`, once the journal is within its size limit. */
  readonly acknowledged: PromiseWithResolvers<void> = Promise.withResolvers();
  isRequested = false;

  reject(error: unknown): void {
    for (const { promise, reject } of [this.durable, this.acknowledged]) {
      // Prevents an unhandled rejection if nothing awaits the promise. `onFailure` reports the error.
      promise.catch(() => undefined);
      reject(error);
    }
  }
}

export class Journal {
  /** Called after each durable batch. */
  onWritten: () => void = () => undefined;
  readonly #deps: JournalDeps;
  #lastIndex: LogIndex;
  #sizeBytes = 0;
  #limitBytes = Number.POSITIVE_INFINITY;
  #next = new Batch();
  /** The batch that is being written, or else the one that was written last. */
  #previous = new Batch();
  /** The durable batches whose acknowledgement is held back, because the journal exceeds its size limit. */
  readonly #held: Batch[] = [];
  #isWriting = false;
  #failure: { readonly error: unknown } | null = null;

  constructor(deps: JournalDeps) {
    this.#deps = deps;
    this.#lastIndex = deps.state.lastLogId.index;
    this.#previous.durable.resolve();
    this.#previous.acknowledged.resolve();
  }

  /** The bytes that the next start would replay. */
  get sizeBytes(): number {
    return this.#sizeBytes;
  }

  get hasFailed(): boolean {
    return this.#failure !== null;
  }

  /**
   * Reads all records in the order in which they were written. Called once, before the first write.
   * @throws CorruptionError
   */
  async replay(visit: (group: GroupId, record: JournalRecord) => void): Promise<void> {
    const { store, state } = this.#deps;
    let index = state.lastPurged.index + 1;
    while (index <= this.#lastIndex) {
      const entries = await store.read(index, this.#lastIndex + 1, ENTRY_BYTES);
      if (entries[0]?.logId.index !== index) {
        throw new CorruptionError(`entry ${index} of the shared log is missing`);
      }
      for (const { payload, count } of entries) {
        decodePayload(payload, visit);
        this.#sizeBytes += payload.length;
        index += count;
      }
    }
  }

  /**
   * Adds a record to the next batch, without starting a write. Records that are added in the same tick are written
   * atomically.
   */
  add(record: EncodedRecord): void {
    this.#next.records.push(record);
  }

  /** Sets a hard state for the underlying store, to be saved before the records of the next batch. Starts no write. */
  setHardState(hardState: HardState): void {
    this.#next.hardState = hardState;
  }

  /** Resolves when everything that was added is durable. */
  sync(): Promise<void> {
    return this.#request().durable.promise;
  }

  /**
   * Like `sync`, but also waits while the journal exceeds its size limit. The groups' writes use it, so that they
   * cannot outrun compaction.
   */
  acknowledge(): Promise<void> {
    return this.#request().acknowledged.promise;
  }

  /**
   * Like `sync`, and then writes an empty batch. At a restart, a store discards its last write if that write is
   * corrupt. With the empty batch as the last write, no real record can be discarded. Call this method before deleting
   * obsolete data: if the record that erases group 7 were discarded, the group would be back without its snapshot file.
   */
  async seal(): Promise<void> {
    await this.sync();
    this.checkUsable('seal');
    await this.#schedule().durable.promise;
  }

  /**
   * Returns the current end of the journal, for `purge`. Every record that is added from now on comes after the mark.
   */
  mark(): JournalMark {
    return { index: this.#lastIndex, sizeBytes: this.#sizeBytes };
  }

  /** Removes the records up to the mark, once all records so far are durable. */
  async purge({ index, sizeBytes }: JournalMark): Promise<void> {
    await this.sync();
    await this.#deps.store.purge(logId(STORE_TERM, index));
    this.#sizeBytes -= sizeBytes;
    // The purge must not be the store's last write, which a restart may discard. If a purge has deleted segment file 3
    // and is then discarded, the store looks for that file in vain.
    await this.seal();
  }

  /** Sets the size above which `acknowledge` waits. */
  setLimit(limitBytes: number): void {
    this.#limitBytes = limitBytes;
    this.#acknowledgeHeld();
  }

  /** @throws StorageError if a write has failed */
  checkUsable(action: string): void {
    if (this.#failure !== null) {
      throw new StorageError(`${action}: an earlier write to the shared log failed`, this.#failure.error);
    }
  }

  /** Rejects the writes that have not begun, and all future writes. */
  fail(error: unknown): void {
    if (this.#failure === null) {
      this.#failure = { error };
      this.setLimit(Number.POSITIVE_INFINITY);
      this.#next.reject(error);
      this.#deps.onFailure(error);
    }
  }

  /**
   * Returns the batch to wait for: the previous one if nothing is new, and otherwise the next one. After a failure, it
   * is always the next one, which `fail` has rejected.
   */
  #request(): Batch {
    const { records, hardState, isRequested } = this.#next;
    const isEmpty = records.length === 0 && hardState === null && !isRequested;
    return isEmpty && this.#failure === null ? this.#previous : this.#schedule();
  }

  /**
   * Requests the write of the next batch, and returns that batch. The write waits for the end of the event loop's turn,
   * so that it includes the records of all groups.
   */
  #schedule(): Batch {
    const batch = this.#next;
    if (!batch.isRequested && !this.#isWriting) {
      this.#deps.timers.scheduleImmediate(() => void this.#write());
    }
    batch.isRequested = true;
    return batch;
  }

  async #write(): Promise<void> {
    if (this.#failure !== null) {
      return;
    }
    const { store, timers } = this.#deps;
    const batch = this.#next;
    this.#previous = batch;
    this.#next = new Batch();
    this.#isWriting = true;
    try {
      const entries = this.#entriesOf(batch.records.splice(0));
      await (batch.hardState === null
        ? store.append(entries)
        : Promise.all([store.saveHardState(batch.hardState), store.append(entries)]));
    } catch (error) {
      batch.reject(error);
      this.fail(error);
      return;
    }
    this.#isWriting = false;
    if (this.#next.isRequested) {
      timers.scheduleImmediate(() => void this.#write());
    }
    batch.durable.resolve();
    this.#held.push(batch);
    this.#acknowledgeHeld();
    this.onWritten();
  }

  #acknowledgeHeld(): void {
    if (this.#sizeBytes <= this.#limitBytes) {
      for (const { acknowledged } of this.#held.splice(0)) {
        acknowledged.resolve();
      }
    }
  }

  /** Packs records into one or more entries of about `ENTRY_BYTES`, and advances `#lastIndex` and `#sizeBytes`. */
  #entriesOf(records: readonly EncodedRecord[]): readonly Entry[] {
    let part: EncodedRecord[] = [];
    let partBytes = 0;
    const parts = [part];
    for (const record of records) {
      const recordBytes = RECORD_HEADER_BYTES + record.content.length;
      if (partBytes > 0 && partBytes + recordBytes > ENTRY_BYTES) {
        part = [];
        partBytes = 0;
        parts.push(part);
      }
      part.push(record);
      partBytes += recordBytes;
    }
    return parts.map((each) => {
      const payload = encodePayload(each);
      this.#lastIndex += 1;
      this.#sizeBytes += payload.length;
      return normalEntry(logId(STORE_TERM, this.#lastIndex), 0, payload);
    });
  }
}
