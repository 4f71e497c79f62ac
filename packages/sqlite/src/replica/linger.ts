/**
 * Predicts whether a caller is about to write again. Callers often send their next write as soon as the previous one is
 * confirmed. So the writer **lingers** after each confirmed entry: it waits briefly before it gives up its turn to
 * write (the write token, see write-token.ts). A transaction that arrives during that wait is a **follow-up**. The
 * writer then expects another follow-up after its next entry.
 */
import type { TimerHandle, Timers } from 'zlayer-consensus/ports';
import type { Work } from './waiting-transaction.ts';

/**
 * How long a node keeps the write token after a remote client's commit, because the client needs a network round trip
 * to send its next transaction. This applies only if no other node has written recently.
 */
export const REMOTE_LINGER_MS = 10;

/**
 * The wait for a `local` caller lasts one timer tick. The wait for a `remote` caller lasts `REMOTE_LINGER_MS`, but
 * keeps the token only until another node wants it.
 */
type Caller = 'local' | 'remote';

export class Linger {
  readonly #timers: Timers;
  readonly #onExpired: () => void;
  #wait: { readonly caller: Caller; readonly timer: TimerHandle } | null = null;
  #expectsFollowUp = false;

  /** `onExpired` is called when a wait has lasted its full time. */
  constructor(timers: Timers, onExpired: () => void) {
    this.#timers = timers;
    this.#onExpired = onExpired;
  }

  /** True from a follow-up until the writer appends an entry that commits transactions. */
  get expectsFollowUp(): boolean {
    return this.#expectsFollowUp;
  }

  /** True if the writer should keep the write token even if it has nothing to write. */
  keepsToken(isWantedByOthers: boolean): boolean {
    if (this.#wait === null) {
      return false;
    }
    return this.#wait.caller === 'local' || !isWantedByOthers;
  }

  /** Starts the wait, in place of an earlier one. Call it when an entry has been confirmed. */
  start(caller: Caller): void {
    this.#wait?.timer.cancel();
    const timer = this.#timers.setTimer(caller === 'remote' ? REMOTE_LINGER_MS : 0, () => {
      this.#wait = null;
      this.#onExpired();
    });
    this.#wait = { caller, timer };
  }

  cancel(): void {
    this.#wait?.timer.cancel();
    this.#wait = null;
  }

  /** Call for every new transaction. */
  onQueued(): void {
    if (this.#wait !== null) {
      this.#expectsFollowUp = true;
    }
  }

  /** Call for every appended entry that has a batch. `first` is the entry's first transaction, if it has one. */
  onAppended(first: Work | undefined): void {
    // An entry that only takes the write lease does not end the expectation, so that the entry which later commits the
    // transaction can keep the lease.
    const onlyTakesLease = first === undefined || first.type === 'begin';
    if (!onlyTakesLease) {
      this.#expectsFollowUp = false;
    }
  }
}
