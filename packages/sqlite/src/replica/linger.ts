/**
 * Predicts whether a caller is about to write again. After each confirmed entry, the writer **lingers**: it waits before
 * it gives up its turn to write (the write token, see write-token.ts). Other nodes must bear that wait, so it lasts only
 * one timer tick, unless the writer has offered them its lease (write-lease.ts).
 */
import type { TimerHandle } from 'zlayer-consensus/ports';
import type { Time } from '../system/pause.ts';
import type { Work } from './waiting-transaction.ts';

/** How long a node that writes alone keeps its write lease for the next transaction. */
export const LINGER_MS = 250;
/**
 * The same for a node without a consensus thread, which cannot release the lease while its application is blocked. The
 * time covers the round trip of a remote client.
 */
export const THREADLESS_LINGER_MS = 10;

export class Linger {
  readonly #time: Time;
  readonly #lingerMs: number;
  readonly #onExpired: () => void;
  #wait: { readonly timer: TimerHandle; readonly isOffered: boolean } | null = null;
  #committedMs = Number.NEGATIVE_INFINITY;
  #expectsFollowUp = false;
  #isPaced = false;

  /** `lingerMs` is the wait with an offered lease. `onExpired` is called when a wait has lasted its full time. */
  constructor(time: Time, lingerMs: number, onExpired: () => void) {
    this.#time = time;
    this.#lingerMs = lingerMs;
    this.#onExpired = onExpired;
  }

  /**
   * A transaction that arrives during a wait of one tick is a **follow-up**. This is true from a follow-up until the
   * writer appends an entry that commits transactions.
   */
  get expectsFollowUp(): boolean {
    return this.#expectsFollowUp;
  }

  /** True if the latest transaction arrived within `lingerMs` of a commit that could have kept the lease for it. */
  get isPaced(): boolean {
    return this.#isPaced;
  }

  /** True if the writer should keep the write token even if it has nothing to write. */
  keepsToken(isWantedByOthers: boolean): boolean {
    return this.#wait !== null && !(this.#wait.isOffered && isWantedByOthers);
  }

  /** Starts the wait, in place of an earlier one. Call it when an entry has been confirmed. */
  start({ isShared, isOffered }: { readonly isShared: boolean; readonly isOffered: boolean }): void {
    this.cancel();
    if (isShared) {
      this.#committedMs = this.#time.clock.nowMs();
    }
    const timer = this.#time.timers.setTimer(isOffered ? this.#lingerMs : 0, () => {
      this.#wait = null;
      this.#onExpired();
    });
    this.#wait = { timer, isOffered };
  }

  cancel(): void {
    this.#wait?.timer.cancel();
    this.#wait = null;
  }

  /** Call for every new transaction. */
  onQueued(): void {
    this.#isPaced = this.#time.clock.nowMs() - this.#committedMs < this.#lingerMs;
    if (this.#wait?.isOffered === false) {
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
