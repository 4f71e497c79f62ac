/** Reports a WAL that stays large. */
import type { TimerHandle, Timers } from 'zlayer-consensus/ports';
import { withoutCaller } from 'zlayer-consensus/toolkit';
import { PAGE_BYTES } from '../../file/database-file.ts';
import { HOLD_FRAMES, type ReaderGateOwner } from './reader-gate.ts';

const LARGE_FRAMES = 2 * HOLD_FRAMES;
/**
 * How long the WAL must stay large before it is reported. This equals the default time limit of a transaction
 * (`limitMs`), so a single transaction with that limit causes no warning.
 */
const LARGE_FOR_MS = 5000;

const LARGE_MIB = (LARGE_FRAMES * PAGE_BYTES) / 2 ** 20;
const PROBLEM =
  `has had a WAL of over ${LARGE_MIB} MiB for ${LARGE_FOR_MS} ms or more, and each write ` +
  'adds to it: end long or nested read-only transactions, and those of other programs that have the file open';

export interface WalMonitorOwner extends ReaderGateOwner {
  readonly report: (problem: string | null) => void;
}

export class WalMonitor {
  readonly #timers: Timers;
  readonly #owner: WalMonitorOwner;
  /** The timer for the next report. Null unless the WAL is large. */
  #timer: TimerHandle | null = null;

  constructor(timers: Timers, owner: WalMonitorOwner) {
    this.#timers = timers;
    this.#owner = owner;
  }

  /** Call when the size of the WAL may have changed. */
  update(): void {
    if (this.#owner.walFrames() >= LARGE_FRAMES) {
      this.#timer ??= withoutCaller(() => this.#timers.setTimer(LARGE_FOR_MS, () => this.#onTimeout()));
    } else if (this.#timer !== null) {
      this.#timer.cancel();
      this.#timer = null;
      this.#owner.report(null);
    }
  }

  #onTimeout(): void {
    this.#timer = null;
    // Try a checkpoint first. Another program may have stopped reading unnoticed, and without further writes nothing
    // else would trigger a checkpoint.
    this.#owner.requestCheckpoint();
    this.#owner.report(this.#owner.walFrames() >= LARGE_FRAMES ? PROBLEM : null);
    this.update();
  }
}
