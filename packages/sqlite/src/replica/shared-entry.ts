/**
 * Lets the transactions that are queued behind an open transaction share its log entry, as in group commit. Otherwise
 * each would wait for the commit of the one before it, and the whole cluster would make one per disk sync.
 *
 * ```text
 *   growing ──> appended ──> confirmed
 *      └───────────┴───────> lost
 * ```
 *
 * While the entry grows, this node has the write lease, and each transaction runs on top of the pending batch:
 *
 * - Each is a SQLite commit of its own. In a savepoint, its deferred constraint or ON CONFLICT ROLLBACK would also fail
 *   the open transactions before it, which cannot be repeated.
 * - It may read writes that are not durable yet. So its commit shares their entry or follows it, and its rollback is
 *   reported only once they are confirmed (`AsyncTransaction.abort`).
 * - No commit waits for the `await`s of another caller. If a transaction is still open when the entry is due, it stays
 *   open on top of the appended batch, and commits into the next entry.
 */
import type { DatabaseSync } from 'node:sqlite';
import { after, nowMs } from '../sql/system/pause.ts';
import type { Base } from './open-transaction.ts';
import type { Outcome, Replica } from './replica.ts';
import { nothing, type WaitingTransaction, type WaitQueue } from './waiting-transaction.ts';

/** How long after its first commit an entry accepts more transactions. A cloud disk syncs a few times in that time. */
export const JOIN_MS = 10;
/** How long after its first commit an entry is appended, even if the last transaction that began on it is still open. */
export const APPEND_MS = 12;

/** The parts of `TransactionQueue` that a shared entry uses. */
export interface SharedEntryOwner {
  readonly replica: Replica;
  readonly waitQueue: WaitQueue;
  readonly appliedState: () => Uint8Array;
  /** Has the lease renewed for up to `limitMs`. */
  readonly useLease: (limitMs: number) => void;
  readonly append: (entry: Uint8Array) => void;
}

export class SharedEntry implements Base {
  /** The transactions that have joined, in order, with the outcomes that they report if the entry is confirmed. */
  readonly transactions: WaitingTransaction[] = [];
  readonly outcomes: Outcome[] = [];
  /** How long its synchronous transactions have run. */
  runMs = 0;
  readonly #owner: SharedEntryOwner;
  readonly #decision = Promise.withResolvers<void>();
  /** The commits of open transactions, which cannot be repeated. */
  readonly #commits: WaitingTransaction[] = [];
  #state: Base['state'] = 'growing';
  #joinsUntilMs = Number.POSITIVE_INFINITY;
  #cancelTimer: (() => void) | null = null;

  constructor(owner: SharedEntryOwner) {
    this.#owner = owner;
    // Only a transaction that has begun on top of the entry awaits it.
    this.#decision.promise.catch(nothing);
  }

  get state(): Base['state'] {
    return this.#state;
  }

  get confirmed(): Promise<void> {
    return this.#decision.promise;
  }

  /** Commits the open transaction into the entry. If this throws, the caller must roll it back. */
  commit(writer: DatabaseSync, waiting: WaitingTransaction, { isLast }: { readonly isLast: boolean }): void {
    this.#owner.replica.add(writer, this.#owner.appliedState());
    this.#commits.push(waiting);
    this.#record([waiting], [null]);
    this.#joinsUntilMs = isLast ? Number.NEGATIVE_INFINITY : this.#joinsUntilMs;
  }

  /** Adds synchronous transactions as one commit. Returns false, and changes nothing, if they fail as a whole. */
  tryRun(batch: readonly WaitingTransaction[]): boolean {
    const { replica, appliedState, useLease } = this.#owner;
    useLease(Math.max(...batch.map(({ kind }) => kind.limitMs)));
    const [runs, startMs] = [batch.map(({ run }) => run), nowMs()];
    try {
      this.#record(batch, replica.run(runs, appliedState()));
      return true;
    } catch {
      // The error recurs when the batch is executed on its own, where the queue finds the transaction that causes it.
      return false;
    } finally {
      this.runMs += nowMs() - startMs;
    }
  }

  /** Starts what is next in the queue, or appends the entry. Call it while the entry grows and no transaction is open. */
  advance({ mayGrow }: { readonly mayGrow: boolean }): void {
    const { replica, waitQueue } = this.#owner;
    const [next] = waitQueue.all;
    if (!mayGrow || next?.kind.mayJoin !== true || !replica.mayAdd || nowMs() >= this.#joinsUntilMs) {
      this.#append();
      return;
    }
    const batch = waitQueue.takeBatch();
    if (next.isBegin) {
      next.end(null);
    } else if (!this.tryRun(batch)) {
      waitQueue.requeue(batch);
      this.#append();
    }
  }

  /** Reports that the log has accepted the entry. */
  confirm(): void {
    this.#state = 'confirmed';
    this.#decision.resolve();
  }

  /** Fails the async transactions. The synchronous ones remain unsettled, so that the caller can requeue them. */
  lose(error: unknown): void {
    this.#state = 'lost';
    this.#cancelTimer?.();
    this.#owner.waitQueue.reject(this.#commits, error);
    this.#decision.reject(error);
  }

  #record(batch: readonly WaitingTransaction[], outcomes: readonly Outcome[]): void {
    if (this.transactions.length === 0) {
      this.#joinsUntilMs = nowMs() + JOIN_MS;
      this.#cancelTimer = after(APPEND_MS, () => this.#append());
    }
    this.transactions.push(...batch);
    this.outcomes.push(...outcomes);
  }

  #append(): void {
    this.#state = 'appended';
    this.#cancelTimer?.();
    this.#owner.append(this.#owner.replica.encode());
  }
}
