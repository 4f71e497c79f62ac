/** The options that all offline functions share, and the tracker that reports progress and checks for an abort. */

import type { AppliedState } from '../base/ports/state-machine.ts';
import { systemTimers } from '../base/system/system-ports.ts';
import { FUNCTION, type OptionRules, SIGNAL } from '../base/validation.ts';

/** The options that all functions of `zlayer-consensus/offline` accept. */
export interface OfflineOptions {
  /** Aborts the call, which then rejects with the signal's reason and leaves no partial output behind. */
  readonly signal?: AbortSignal | undefined;
  /** Called after about every MiB that is read, and at the end of each step. */
  readonly onProgress?: ((progress: OfflineProgress) => void) | undefined;
  /**
   * Reads the state of an `LmdbStateMachine`: pass `openStateReader` from `zlayer-consensus-lmdb`. It is required if
   * the data directory has such a state: without it, all functions except the backup functions reject with `STORAGE`.
   */
  readonly openStateReader?: OpenStateReader | undefined;
}

/** The progress of one step of a call. A call can have several steps, including several with the same name. */
export interface OfflineProgress {
  /** The kind of data that is being read. */
  readonly step: 'log' | 'snapshot';
  readonly done: number;
  readonly total: number;
  /** The unit of `done` and `total`. */
  readonly unit: 'entries' | 'bytes';
}

/**
 * Opens the on-disk state at `path` for reading. `isInUse` is true if a node is running on it.
 * @throws CorruptionError if the state is corrupt
 */
export type OpenStateReader = (path: string, options: { readonly isInUse: boolean }) => Promise<StateReader>;

/** A read-only view of an on-disk state, as of the time it was opened. */
export interface StateReader {
  /** Identifies the log store that the state belongs to; empty if the state was opened without an identity. */
  readonly owner: string;
  readonly applied: AppliedState;
  /** Reads every row and yields its size in bytes. */
  rowBytes(): Generator<number, void>;
  /** Reads every row, in the order of tables and keys. */
  rows(): Generator<StoredRow, void>;
  /** Releases the view. */
  close(): Promise<void>;
}

/** A row of an on-disk state. */
export interface StoredRow {
  /** The name of the table, or `null` for one of the library's own records. `key` is then the record's name. */
  readonly table: string | null;
  readonly key: string | number | readonly (string | number)[];
  /** The value, as `msgpackCodec` encodes it; or the bytes of the record. */
  readonly bytes: Uint8Array;
}

export const OFFLINE_OPTIONS: OptionRules<OfflineOptions> = Object.freeze({
  signal: SIGNAL,
  onProgress: FUNCTION,
  openStateReader: FUNCTION,
});

/** The tracker yields to the event loop after this many bytes, so that signal handlers and timers can run. */
const YIELD_BYTES = 1024 * 1024;

export class ProgressTracker {
  readonly #signal: AbortSignal | undefined;
  readonly #onProgress: ((progress: OfflineProgress) => void) | undefined;
  #step: OfflineProgress = { step: 'log', done: 0, total: 0, unit: 'bytes' };
  #bytesSinceYield = 0;

  constructor({ signal, onProgress }: OfflineOptions) {
    this.#signal = signal;
    this.#onProgress = onProgress;
  }

  begin(step: OfflineProgress['step'], total: number, unit: OfflineProgress['unit']): void {
    this.#step = { step, done: 0, total, unit };
  }

  /**
   * Records `amount` units of progress, for which `bytes` were read.
   * @throws the signal's reason if the call was aborted
   */
  async advance(amount: number, bytes: number): Promise<void> {
    this.#step = { ...this.#step, done: this.#step.done + amount };
    this.#bytesSinceYield += bytes;
    if (this.#bytesSinceYield >= YIELD_BYTES) {
      this.#bytesSinceYield = 0;
      this.#onProgress?.(this.#step);
      await new Promise<void>((resolve) => systemTimers.scheduleImmediate(resolve));
    }
    this.#signal?.throwIfAborted();
  }

  /** Reports the current step as complete. */
  end(): void {
    this.#onProgress?.({ ...this.#step, done: this.#step.total });
  }
}
