/** A transaction that waits to be run, or for the log to decide on it. */
import { IndeterminateError } from 'zlayer-consensus';
import type { Statement } from '../database/statement.ts';
import type { AddPages } from './replica.ts';
import type { Outcome, Run } from './run-transactions.ts';

/** How it differs from others. */
export interface Kind {
  /** Is it run alone, and without foreign keys? */
  readonly isMigration: boolean;
  /** How long other nodes write nothing after it, ms. If it is not 0, it is run alone. */
  readonly turnMs: number;
  /** For a group of pages instead of a transaction. */
  readonly addPages: AddPages | null;
  /** What it does, if another node could do that as well. */
  readonly statement: Statement | null;
}

/** With a result if another node has run it. */
type Ending = Outcome | { readonly result: unknown };

export const ORDINARY: Kind = { isMigration: false, turnMs: 0, addPages: null, statement: null };

const GIVEN_UP = 'the time was over or the caller gave up, but the log may take the transaction yet';

export class WaitingTransaction {
  readonly run: Run;
  readonly kind: Kind;
  /** Nobody waits for it: should its group lose to another, it is not run again. */
  isOver = false;
  /** It has failed here while it was offered. If it were offered again, it could never be told so. */
  staysHome = false;
  readonly #settle: (ending: Ending) => void;

  /** `settle` is called once. */
  constructor(run: Run, kind: Kind, settle: (ending: Ending) => void) {
    this.run = run;
    this.kind = kind;
    this.#settle = settle;
  }

  get isAlone(): boolean {
    return this.kind.isMigration || this.kind.turnMs > 0;
  }

  /** `isSent`: has the log got it, or another node? Then the outcome is unknown, whatever the reason. */
  giveUp(reason: unknown, { isSent }: { readonly isSent: boolean }): void {
    this.end({ error: isSent && this.kind.turnMs === 0 ? new IndeterminateError(GIVEN_UP) : reason });
  }

  /** Only the first call counts. */
  end(ending: Ending): void {
    if (!this.isOver) {
      this.isOver = true;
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
