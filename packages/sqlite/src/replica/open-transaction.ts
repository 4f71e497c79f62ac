/** A transaction that stays open while its node goes on with other things. Nobody else writes until it ends. */
import type { DatabaseSync } from 'node:sqlite';
import { TimeoutError } from 'zlayer-consensus';
import { ReplicaFileError } from '../errors.ts';
import { after } from '../system/pause.ts';
import type { TransactionHandle } from './waiting-transaction.ts';

/** What is to be done when it ends; each is called once at most. */
export interface Ending {
  readonly commit: (writer: DatabaseSync) => TransactionHandle<void>;
  readonly rollBack: () => void;
  readonly onEnd: () => void;
}

export class OpenTransaction {
  /** Rejects when it is rolled back against the will of its owner, as when its time is over; never resolves. */
  readonly lost: Promise<never>;
  readonly #writer: DatabaseSync;
  readonly #limitMs: number;
  readonly #ending: Ending;
  readonly #cancelTimer: () => void;
  readonly #onLost: (reason: unknown) => void;
  #endedBy: { readonly reason: unknown } | null = null;

  constructor(writer: DatabaseSync, limitMs: number, ending: Ending) {
    const { promise, reject } = Promise.withResolvers<never>();
    // Its owner may be waiting for something else, and hears of it from `writer`.
    promise.catch(() => undefined);
    [this.lost, this.#onLost] = [promise, reject];
    this.#writer = writer;
    this.#limitMs = limitMs;
    this.#ending = ending;
    this.#cancelTimer = after(limitMs, () => this.timeOut());
  }

  /** Throws when the transaction has ended, saying why. */
  get writer(): DatabaseSync {
    if (this.#endedBy !== null) {
      throw this.#endedBy.reason;
    }
    return this.#writer;
  }

  /** @throws SQLite's error, of a deferred constraint for instance; it is rolled back then */
  commit(): TransactionHandle<void> {
    if (this.#endedBy !== null) {
      throw this.#endedBy.reason;
    }
    try {
      const started = this.#ending.commit(this.#writer);
      this.#end(new TypeError('the transaction was committed'));
      return started;
    } catch (error) {
      this.rollBack();
      throw error;
    }
  }

  /** Does nothing if it has ended. */
  rollBack(): void {
    if (this.#endedBy !== null) {
      return;
    }
    this.#end(new TypeError('the transaction was rolled back'));
    this.#rollBack();
  }

  /** As `rollBack`, and tells its owner. */
  lose(reason: unknown): void {
    if (this.#endedBy !== null) {
      return;
    }
    this.#end(reason);
    this.#onLost(reason);
    this.#rollBack();
  }

  timeOut(): void {
    this.lose(new TimeoutError('the transaction', this.#limitMs));
  }

  #end(reason: unknown): void {
    this.#endedBy = { reason };
    this.#cancelTimer();
    this.#ending.onEnd();
  }

  #rollBack(): void {
    try {
      this.#ending.rollBack();
    } catch (error) {
      // The next change says that the file can't be used.
      if (!(error instanceof ReplicaFileError)) {
        throw error;
      }
    }
  }
}
