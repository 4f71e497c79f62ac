/** A transaction that waits to be run, or for the log to decide on it. */
import { BusyError, type CallOptions, IndeterminateError, TimeoutError } from 'zlayer-consensus';
import { whenAborted } from 'zlayer-consensus/internal';
import type { Statement } from '../database/transaction.ts';
import { after } from '../system/pause.ts';
import type { AddPages, Outcome, Run } from './replica.ts';

/** A transaction that was handed in. */
export interface TransactionHandle<T> {
  /** Resolves with what it returned once the log has it, and rejects with what it threw. */
  readonly done: Promise<T>;
  /** Rejects with `reason` if nothing was done, or as `INDETERMINATE` when the log may take it yet. */
  readonly abort: (reason: unknown) => void;
}

/** How it differs from others. */
export interface Kind {
  /** Is it run alone, and without foreign keys? */
  readonly isMigration: boolean;
  /** How long other nodes write nothing after it, ms. If it is not 0, it is run alone. */
  readonly holdMs: number;
  /** For a group of pages instead of a transaction. */
  readonly addPages: AddPages | null;
  /** What it does, if another node could do that as well. */
  readonly statement: Statement | null;
}

/** With a result if another node has run it. */
type Ending = Outcome | { readonly result: unknown };

export const ORDINARY: Kind = { isMigration: false, holdMs: 0, addPages: null, statement: null };

const ABORTED_IN_FLIGHT = 'the time was over or the caller gave up, but the log may take the transaction yet';

export class WaitingTransaction {
  readonly run: Run;
  readonly kind: Kind;
  /** Nobody waits for it: should its group lose to another, it is not run again. */
  isSettled = false;
  /** It has failed here while it was offered. If it were offered again, it could never be told so. */
  isLocalOnly = false;
  readonly #settle: (ending: Ending) => void;

  /** `settle` is called once. */
  constructor(run: Run, kind: Kind, settle: (ending: Ending) => void) {
    this.run = run;
    this.kind = kind;
    this.#settle = settle;
  }

  get isAlone(): boolean {
    return this.kind.isMigration || this.kind.holdMs > 0;
  }

  /** `isSent`: has the log got it, or another node? Then the outcome is unknown, whatever the reason. */
  abort(reason: unknown, { isSent }: { readonly isSent: boolean }): void {
    this.end({ error: isSent && this.kind.holdMs === 0 ? new IndeterminateError(ABORTED_IN_FLIGHT) : reason });
  }

  /** Only the first call counts. */
  end(ending: Ending): void {
    if (!this.isSettled) {
      this.isSettled = true;
      this.#settle(ending);
    }
  }
}

/** `done` resolves with `result()`, or with the result from another node. */
export function awaitTransaction<T>(
  run: Run,
  kind: Kind,
  result: () => T,
): { readonly done: Promise<T>; readonly waiting: WaitingTransaction } {
  const { promise: done, resolve, reject } = Promise.withResolvers<T>();
  const waiting = new WaitingTransaction(run, kind, (ending) => {
    if (ending === null) {
      resolve(result());
    } else if ('error' in ending) {
      reject(ending.error);
    } else {
      // A cast: it ran the same statement.
      resolve(ending.result as T);
    }
  });
  return { done, waiting };
}

export const nothing = (): void => undefined;

export function emptyTransaction(): WaitingTransaction {
  return new WaitingTransaction(nothing, ORDINARY, nothing);
}

/** The transactions that have yet to run, and which of them make the next group. */

export interface WaitQueueOptions {
  /** Transactions that may wait; the next ones are refused as `BUSY`. Default: 10,000. */
  readonly waitingMax?: number;
  /** Transactions that run as one group, for which nobody else can write. Default: 256. */
  readonly batchMax?: number;
}

export class WaitQueue {
  readonly #waitingMax: number;
  readonly #batchMax: number;
  #batchLimit: number;
  #all: WaitingTransaction[] = [];

  constructor({ waitingMax = 10_000, batchMax = 256 }: WaitQueueOptions) {
    this.#waitingMax = waitingMax;
    this.#batchMax = batchMax;
    this.#batchLimit = batchMax;
  }

  get all(): readonly WaitingTransaction[] {
    return this.#all;
  }

  add(waiting: WaitingTransaction): void {
    if (this.#all.length >= this.#waitingMax) {
      throw new BusyError('waitingMax', `${this.#waitingMax} transactions are waiting already: try again later`);
    }
    this.#all.push(waiting);
  }

  remove(waiting: WaitingTransaction): void {
    const index = this.#all.indexOf(waiting);
    if (index >= 0) {
      this.#all.splice(index, 1);
    }
  }

  takeBatch(): readonly WaitingTransaction[] {
    const alone = this.#all.findIndex(({ isAlone }) => isAlone);
    return this.#all.splice(0, alone < 0 ? this.#batchLimit : Math.min(this.#batchLimit, Math.max(alone, 1)));
  }

  /** Before all that came later. Those that are over leave the line. */
  requeue(batch: readonly WaitingTransaction[]): void {
    this.#all = [...batch, ...this.#all].filter(({ isSettled }) => !isSettled);
  }

  /** Groups are half as large as this one until `noteKept`. */
  requeueHalved(batch: readonly WaitingTransaction[]): void {
    this.requeue(batch);
    this.#batchLimit = Math.ceil(batch.length / 2);
  }

  onConfirmed(): void {
    this.#batchLimit = this.#batchMax;
  }

  reject(transactions: readonly WaitingTransaction[], error: unknown): void {
    for (const waiting of transactions) {
      waiting.end({ error });
    }
    this.#all = this.#all.filter(({ isSettled }) => !isSettled);
  }
}

/** Waits for a transaction as long as its caller wants to. */

/** Timers of Node.js take no more. */
const TIMEOUT_MAX_MS = 2 ** 31 - 1;

/** @throws TypeError, RangeError */
export function checkTime(name: string, milliseconds: number, maxMs: number = TIMEOUT_MAX_MS): void {
  // A text passes the comparisons, and is joined with what should be added to it.
  if (typeof milliseconds !== 'number') {
    throw new TypeError(
      `${name} must be a number of milliseconds, not of type ${typeof milliseconds}: use Number(...)`,
    );
  }
  if (milliseconds > 0 && milliseconds <= maxMs) {
    return;
  }
  throw new RangeError(`${name} must be positive and at most ${maxMs}, not ${milliseconds}`);
}

/** Gives up when the time is over or the signal is aborted. Without `timeoutMs` it may wait for ever. */
export async function awaitWithTimeout<T>(
  start: () => TransactionHandle<T>,
  { signal, timeoutMs }: CallOptions,
): Promise<T> {
  signal?.throwIfAborted();
  if (timeoutMs !== undefined) {
    checkTime('timeoutMs', timeoutMs);
  }
  const { done, abort } = start();
  const stopListening = signal && whenAborted(signal, () => abort(signal.reason));
  const cancelTimer =
    timeoutMs === undefined ? null : after(timeoutMs, () => abort(new TimeoutError('the transaction', timeoutMs)));
  try {
    return await done;
  } finally {
    cancelTimer?.();
    stopListening?.();
  }
}
