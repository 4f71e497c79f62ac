/** Transactions that wait to be executed or replicated, their queue, and their timeouts. */
import { BusyError, type CallOptions, IndeterminateError, TimeoutError } from 'zlayer-consensus';
import { whenAborted } from 'zlayer-consensus/toolkit';
import { after } from '../sql/system/pause.ts';
import type { AddPages, Outcome, Run } from './replica.ts';
import { LIMIT_MAX_MS } from './write-token.ts';

/** The caller's handle to a queued transaction. */
export interface TransactionHandle<T> {
  /** Settles with the transaction's result or error, once the log has accepted its batch. */
  readonly done: Promise<T>;
  /**
   * Rejects `done` with `reason` if the transaction will not be applied, or with `INDETERMINATE` if it still may be.
   */
  readonly abort: (reason: unknown) => void;
}

/** How a transaction must be executed. */
export interface Kind {
  /** If true, it runs in its own batch with foreign keys disabled. */
  readonly isMigration: boolean;
  /** If true, it runs in its own batch, which takes the write lease. */
  readonly takesLease: boolean;
  /** If true, it may run on top of a pending batch, and share its entry: see shared-entry.ts. */
  readonly mayJoin: boolean;
  /** How long the lease is renewed if the transaction runs under it. */
  readonly limitMs: number;
  /** Set for a batch of raw pages. */
  readonly addPages: AddPages | null;
}

export const ORDINARY: Kind = {
  isMigration: false,
  takesLease: false,
  mayJoin: true,
  limitMs: LIMIT_MAX_MS,
  addPages: null,
};

const ABORTED_IN_FLIGHT = 'the transaction timed out or was aborted while in flight, and may still be applied';

export class WaitingTransaction {
  readonly run: Run;
  readonly kind: Kind;
  /** True if no caller is waiting for the transaction, so it is not retried if its batch loses. */
  isSettled = false;
  readonly #settle: (outcome: Outcome) => void;

  /** `settle` is called once. */
  constructor(run: Run, kind: Kind, settle: (outcome: Outcome) => void) {
    this.run = run;
    this.kind = kind;
    this.#settle = settle;
  }

  get isAlone(): boolean {
    return this.kind.isMigration || this.kind.takesLease;
  }

  /** True if it stands for the start of an open transaction. */
  get isBegin(): boolean {
    return this.kind.takesLease && this.kind.addPages === null;
  }

  /** `isSent` is true if the transaction has been proposed. Its outcome is then unknown, whatever the reason. */
  abort(reason: unknown, { isSent }: { readonly isSent: boolean }): void {
    this.end({ error: isSent && !this.kind.takesLease ? new IndeterminateError(ABORTED_IN_FLIGHT) : reason });
  }

  /** Settles the transaction. Later calls are ignored. */
  end(outcome: Outcome): void {
    if (!this.isSettled) {
      this.isSettled = true;
      this.#settle(outcome);
    }
  }
}

/** Creates a waiting transaction. `done` resolves with `result()` if the transaction succeeds. */
export function awaitTransaction<T>(
  run: Run,
  kind: Kind,
  result: () => T,
): { readonly done: Promise<T>; readonly waiting: WaitingTransaction } {
  const { promise: done, resolve, reject } = Promise.withResolvers<T>();
  const waiting = new WaitingTransaction(run, kind, (outcome) => {
    try {
      return outcome === null ? resolve(result()) : reject(outcome.error);
    } catch (error) {
      reject(error);
    }
  });
  return { done, waiting };
}

export const nothing = (): void => undefined;

export const WAITING_DEFAULT = 10_000;

export interface WaitQueueOptions {
  /** Maximum number of queued transactions. Further ones are rejected with `BUSY`. Default: 10,000. */
  readonly waitingMax?: number;
  /** Maximum number of transactions per batch, which bounds how long other nodes wait for the token. Default: 256. */
  readonly batchMax?: number;
}

/** The transactions that have yet to be executed, in order. It decides which of them form the next batch. */
export class WaitQueue {
  readonly #waitingMax: number;
  readonly #batchMax: number;
  #batchLimit: number;
  #all: WaitingTransaction[] = [];

  constructor({ waitingMax = WAITING_DEFAULT, batchMax = 256 }: WaitQueueOptions) {
    this.#waitingMax = waitingMax;
    this.#batchMax = batchMax;
    this.#batchLimit = batchMax;
  }

  get all(): readonly WaitingTransaction[] {
    return this.#all;
  }

  /** True if an open transaction is waiting to begin. */
  get hasBegin(): boolean {
    return this.#all.some(({ isBegin }) => isBegin);
  }

  add(waiting: WaitingTransaction): void {
    if (this.#all.length >= this.#waitingMax) {
      throw new BusyError('transactions', `overloaded: ${this.#waitingMax} transactions are queued; retry later`);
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

  /** Puts a batch back at the front of the queue, and drops settled transactions. */
  requeue(batch: readonly WaitingTransaction[]): void {
    this.#all = [...batch, ...this.#all].filter(({ isSettled }) => !isSettled);
  }

  /** Requeues a batch, and limits batches to half its size until one is confirmed. */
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

/** The longest delay that Node.js timers support. */
const TIMEOUT_MAX_MS = 2 ** 31 - 1;

/** @throws TypeError if `milliseconds` is not a number; RangeError if it is out of range */
export function checkTime(name: string, milliseconds: number, maxMs: number = TIMEOUT_MAX_MS): void {
  // A numeric string would pass the comparisons below, and later be concatenated instead of added.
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

/** Starts a transaction and awaits it. Aborts it on timeout or when the signal fires. There is no default timeout. */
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
