/** Measures the values that the history keeps only because they have not been compacted. */
import type { PutRequest } from './requests.ts';
import { headBefore, keyText } from './rows.ts';
import type { StateReader } from './state.ts';

/**
 * A write that only creates a revision. The values that a revision has replaced stay until a later one is compacted to,
 * so a deletion that no write follows would never free its space.
 */
export const NEXT_REVISION: PutRequest = { type: 'put', key: Buffer.from('\0compaction'), value: new Uint8Array(0) };
const NEXT_REVISION_KEY = keyText(NEXT_REVISION.key);

/** What a replaced value takes besides its bytes and its key. */
const CHANGE_OVERHEAD_BYTES = 64;

/** The work of one step. Reading a value on disk copies it. */
const STEP_MAX = { changes: 500, bytes: 4 * 1024 * 1024 };

/**
 * Finds the oldest revision that can stay if the history has a size limit. It reads the stored changes, each once, so it
 * also knows the history from before a restart or a snapshot.
 */
export class HistoryMeter {
  /** The size of what each measured revision has replaced or deleted, if anything, oldest first. */
  readonly #sizes = new Map<number, number>();
  #totalBytes = 0;
  /** The position of the next change to measure. */
  #revision = 0;
  #subRevision = 0;

  /** Measures some more changes of the retained revisions up to `last`. Returns true once all are measured. */
  step(state: StateReader, last: number): boolean {
    // A sweep with `includesPrevious` may have deleted the values that the compaction revision has replaced.
    const oldest = state.hasPreviousOf(state.compactRevision) ? state.compactRevision : state.compactRevision + 1;
    this.#forgetBefore(Math.max(1, oldest));
    // An unfinished deletion has not written all changes of its revision.
    const end = Math.min(last + 1, state.revision + 1, state.deletions[0]?.revision ?? Number.POSITIVE_INFINITY);
    let readBytes = 0;
    for (let count = 0; count < STEP_MAX.changes && readBytes < STEP_MAX.bytes; count += 1) {
      if (this.#revision >= end) {
        return true;
      }
      readBytes += this.#measureNext(state);
    }
    return false;
  }

  /** Returns the first revision from which on the measured history has at most `bytesMax`, or 0 if all of it has. */
  oldestWithin(bytesMax: number): number {
    let oldest = 0;
    let bytes = this.#totalBytes;
    for (const [revision, size] of this.#sizes) {
      if (bytes <= bytesMax) {
        break;
      }
      bytes -= size;
      oldest = revision + 1;
    }
    return oldest;
  }

  /** Returns the number of bytes that were read. */
  #measureNext(state: StateReader): number {
    const [change] = state.changesBy(this.#revision, this.#subRevision, 1);
    if (change === undefined) {
      this.#revision += 1;
      this.#subRevision = 0;
      return 0;
    }
    this.#subRevision += 1;
    const [key, value] = change;
    const before = key === NEXT_REVISION_KEY ? undefined : headBefore(change);
    const size = before === undefined ? 0 : CHANGE_OVERHEAD_BYTES + key.length + state.rowOf(before)[0].byteLength;
    if (size > 0) {
      this.#sizes.set(this.#revision, size + (this.#sizes.get(this.#revision) ?? 0));
      this.#totalBytes += size;
    }
    return size + (value?.byteLength ?? 0);
  }

  #forgetBefore(first: number): void {
    for (const [revision, size] of this.#sizes) {
      if (revision >= first) {
        break;
      }
      this.#sizes.delete(revision);
      this.#totalBytes -= size;
    }
    if (this.#revision < first) {
      this.#revision = first;
      this.#subRevision = 0;
    }
  }
}
