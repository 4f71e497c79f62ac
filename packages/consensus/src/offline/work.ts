/** What a tool owes its caller: news of how far it is, and an end when that is asked for. */
import type { OptionNames } from '../base/option-names.ts';
import type { AppliedState } from '../ports/state-machine.ts';
import { systemTimers } from '../system/system-ports.ts';

/** What all these calls take. */
export interface OfflineOptions {
  /** Aborting ends the call with the signal's reason. Nothing half-made stays behind. */
  readonly signal?: AbortSignal | undefined;
  /** Told now and then how far the call is. */
  readonly onProgress?: ((progress: OfflineProgress) => void) | undefined;
  /**
   * Reads the state of an `LmdbStateMachine`: pass `openStateReader` from `zlayer-consensus-lmdb`. If the data directory
   * has such a state, `inspectStorage`, `verifyStorage`, `compareStorages`, `recoverQuorum` and `setAddress` reject with
   * `STORAGE` without it. Backups do not need it.
   */
  readonly openStateReader?: OpenStateReader | undefined;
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
  /** Releases the view. */
  close(): Promise<void>;
}

export const WORK_OPTIONS: OptionNames<OfflineOptions> = Object.freeze({
  signal: 'signal?',
  onProgress: 'function?',
  openStateReader: 'function?',
});

/** How far one step of a call is. A call may have several, also several of the same name. */
export interface OfflineProgress {
  readonly step: 'log' | 'snapshot' | 'backup';
  readonly done: number;
  readonly total: number;
  readonly unit: 'entries' | 'bytes';
}

/** After so many bytes others get a turn: signals, above all. */
const TURN_BYTES = 1024 * 1024;

export class Work {
  readonly openStateReader: OpenStateReader | undefined;
  readonly #signal: AbortSignal | undefined;
  readonly #onProgress: ((progress: OfflineProgress) => void) | undefined;
  #step: OfflineProgress = { step: 'log', done: 0, total: 0, unit: 'bytes' };
  #bytesSinceTurn = 0;

  constructor({ signal, onProgress, openStateReader }: OfflineOptions) {
    this.openStateReader = openStateReader;
    this.#signal = signal;
    this.#onProgress = onProgress;
  }

  begin(step: OfflineProgress['step'], total: number, unit: OfflineProgress['unit']): void {
    this.#step = { step, done: 0, total, unit };
  }

  /** So much more is done, which took the reading or writing of so many bytes. Throws when the call is to end. */
  advance(amount: number, bytes: number): Promise<void> | null {
    this.#signal?.throwIfAborted();
    this.#step = { ...this.#step, done: this.#step.done + amount };
    this.#bytesSinceTurn += bytes;
    if (this.#bytesSinceTurn < TURN_BYTES) {
      return null;
    }
    this.#bytesSinceTurn = 0;
    return this.#takeTurn();
  }

  /** Nothing of this step is left. */
  end(): void {
    this.#onProgress?.({ ...this.#step, done: this.#step.total });
  }

  async #takeTurn(): Promise<void> {
    this.#onProgress?.(this.#step);
    await new Promise<void>((resolve) => systemTimers.scheduleImmediate(resolve));
    this.#signal?.throwIfAborted();
  }
}
