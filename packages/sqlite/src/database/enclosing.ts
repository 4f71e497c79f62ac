/**
 * Handles the calls to a database that are made in the asynchronous context of one of its open transactions. With
 * better-sqlite3, they are part of the transaction. Here they are not, and two rules prevent a wrong result:
 *
 * - A read waits for the writes on which the transaction began. It would miss them, and an update would overwrite them.
 * - A write fails if the transaction is lost while its function awaits that write. It would be applied alone.
 *
 * The context also reaches timers and shared queues, which work for other requests. So the context alone makes no call fail.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import type { CallOptions } from 'zlayer-consensus';
import type { OpenTransaction } from '../replica/open-transaction.ts';
import { awaitWithTimeout, nothing, type TransactionHandle } from '../replica/waiting-transaction.ts';
import { isAwaitedBy, newFrame } from '../system/async-stack.ts';

/** An open transaction whose function is running. */
export interface Enclosing {
  /** The file of the database. All handles of a tenant have the same one. */
  readonly path: string;
  readonly open: OpenTransaction;
  /** The name of the frame that awaits the function. */
  readonly frame: string;
}

const context = new AsyncLocalStorage<readonly Enclosing[]>();

const AWAITED_WRITE =
  'the write was not applied: it was made through the database inside an async transaction, which awaited it and was ' +
  "rolled back. Such a write waits for the end of the transaction: use the transaction's argument instead";

/** Calls the application's function for the transaction `open`. */
export function enclose<T>(path: string, open: OpenTransaction, run: () => Promise<T>): Promise<T> {
  const frame = newFrame(run);
  // Drop ended transactions, or a loop that starts each job from the previous one would keep all of them.
  const outer = context.getStore()?.filter((each) => each.open.isOpen) ?? [];
  return context.run([...outer, { path, open, frame: frame.name }], frame);
}

/** Returns the open transaction of this database in whose context the caller runs. */
export function findEnclosing(path: string): Enclosing | undefined {
  return context.getStore()?.find((each) => each.path === path && each.open.isOpen);
}

/** Resolves once a read sees the writes on which the transaction began, or once those writes are lost. */
export function whenBaseSettled({ open }: Enclosing, options: CallOptions): Promise<void> {
  const start = (): TransactionHandle<void> => {
    const { promise: done, resolve, reject: abort } = Promise.withResolvers<void>();
    // The loss of the base ends the transaction, but is no fault of the read.
    open.whenBaseDurable().done.then(resolve, () => resolve());
    return { done, abort };
  };
  return awaitWithTimeout(open.timers, start, options);
}

/**
 * Starts a write, which waits behind the transaction.
 * @throws TypeError if the transaction is lost while its function awaits the write
 */
export async function writeBehind<T>(
  { open, frame }: Enclosing,
  given: AbortSignal | undefined,
  write: (signal: AbortSignal) => Promise<T>,
): Promise<T> {
  const refusal = new AbortController();
  const written = write(given === undefined ? refusal.signal : AbortSignal.any([given, refusal.signal]));
  const { promise: wasLost, resolve } = Promise.withResolvers<boolean>();
  const leave = open.addWaitingWrite(() => resolve(true));
  void written.then(nothing, nothing).then(() => resolve(false));
  // This function resumes before the queue's next step, so the write has not run yet.
  const mustFail = (await wasLost) && isAwaitedBy(frame);
  leave();
  if (mustFail) {
    refusal.abort(new TypeError(AWAITED_WRITE));
  }
  return await written;
}
