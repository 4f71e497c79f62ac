/**
 * Executes a node's transactions in batches. While one batch is being replicated, new transactions queue up for the
 * next. If a batch loses to another node's batch, its transactions are retried ahead of newer ones.
 *
 * The leader reaches the log fastest and would win every conflict, so concurrent writers pass a write token between
 * them (write-token.ts). A node that needs the token for longer than usual first writes a batch that takes the write
 * lease. That batch also makes every batch lose that another node has in flight.
 *
 * Transactions that are queued behind an open transaction share its entry (shared-entry.ts).
 */

import type { DatabaseSync } from 'node:sqlite';
import { ConsensusError, IndeterminateError, NoSpaceError } from 'zlayer-consensus';
import { isError, releaseBuffer } from 'zlayer-consensus/toolkit';
import { runSteps, type Steps } from '../file/steps.ts';
import { ReplicaFileError } from '../sql/errors.ts';
import { after, nowMs } from '../sql/system/pause.ts';
import { needsParts } from './batch-entry.ts';
import { decodeEnvelope, encodeEnvelope } from './envelope.ts';
import { baseLostError, OpenTransaction } from './open-transaction.ts';
import type { AddPages, ApplyOutcome, Executed, ExecuteOptions, Outcome, Replica, Run } from './replica.ts';
import { SharedEntry } from './shared-entry.ts';
import { limitGrowth } from './size-limit.ts';
import {
  awaitTransaction,
  type Kind,
  nothing,
  ORDINARY,
  type TransactionHandle,
  type WaitingTransaction,
  WaitQueue,
  type WaitQueueOptions,
} from './waiting-transaction.ts';
import { doublingsFor, KEPT_LEASE_MS, LIMIT_MAX_MS, RENEWAL_INTERVAL_MS, WriteToken } from './write-token.ts';

/** The operations on the replicated log that the queue needs. */
export interface EntryLog {
  /** Appends an entry at least once, unless the node stops. */
  readonly append: (entry: Uint8Array) => void;
  /** Appends `renewal` at intervals, even while this thread is blocked, until `stopRenewing` or for `limitMs`. */
  readonly startRenewing: (renewal: Uint8Array, limitMs: number) => void;
  readonly stopRenewing: () => void;
  /** Returns this node's applied state, encoded. The queue treats it as opaque. */
  readonly appliedState: () => Uint8Array;
}

export interface TransactionQueueOptions extends WaitQueueOptions {
  /** How long to wait for a nearby node that holds the write token; 0 disables waiting. Default: 100. */
  readonly tokenTimeoutMs?: number;
  /**
   * Set it if the lease is renewed on the thread that runs the transactions. A batch that is repeated under the lease
   * then takes one that outlasts it. Default: false.
   */
  readonly blocksRenewals?: boolean;
  /** See `limitGrowth`. It does not apply to migrations. Default: no limit. */
  readonly maxBytes?: number;
}

export interface StartOptions {
  /** If true, the transaction runs in its own batch with foreign keys disabled. Default: false. */
  readonly isMigration?: boolean;
  /** The caller's timeout, which also limits how long the transaction can hold the lease. Default: one hour. */
  readonly timeoutMs?: number | undefined;
}

export interface OpenOptions extends ExecuteOptions {
  /** If false, the transaction has an entry of its own, and reads only durable writes. Default: true. */
  readonly mayJoin?: boolean;
}

export class TransactionQueue {
  /** Null while the file is being replaced. */
  #replica: Replica | null;
  readonly #log: EntryLog;
  readonly #waitQueue: WaitQueue;
  readonly #token: WriteToken;
  /** A batch that runs for longer than this, and loses, has probably lost because the token timed out. */
  readonly #slowMs: number;
  readonly #blocksRenewals: boolean;
  readonly #maxBytes: number;
  /** How long the latest batch of transactions ran. */
  #runMs = 0;
  /** True if the next batch is too slow or too large to win against other writers without the lease. */
  #needsLease = false;
  /** True if the latest batch took the lease for this node, and no transaction has run under it yet. */
  #hasUnusedLease = false;
  /** When this node appended its latest batch, if that had transactions and may have kept the lease for an open one. */
  #commitAppendedMs: number | null = null;
  /** True if the latest batch was this node's, and did nothing but take the lease. */
  #isLatestEmpty = false;
  /** Set from the start of a transaction under the lease until its outcome is known. */
  #renewals: { readonly sinceMs: number; readonly limitMs: number } | null = null;
  /**
   * The entry in flight that shows whether this node wants the token: an announcement, or a batch that is known to
   * lose.
   */
  #announcement: Uint8Array | null = null;
  #cancelTokenTimer: (() => void) | null = null;
  /** The batch in flight, with the outcomes that its transactions will report if it is confirmed. */
  #batch: readonly WaitingTransaction[] = [];
  #outcomes: readonly Outcome[] = [];
  #entry: Uint8Array | null = null;
  /** Set if `#batch` runs under the lease for open transactions. It has no `#entry` while it grows. */
  #shared: SharedEntry | null = null;
  #open: OpenTransaction | null = null;
  /** The callers of `whenStashable`. */
  readonly #stashers = new Set<WaitingTransaction>();
  /**
   * Non-null for one timer tick after a batch is confirmed. Callers often send their next write at once, so the token
   * is not released until then.
   */
  #cancelLinger: (() => void) | null = null;
  #hasFollowUp = false;
  #isScheduled = false;
  /** True between the steps of `applyInSteps`, where no transaction can run. */
  #isApplying = false;
  #closedBy: Error | null = null;
  #onDrained: (() => void) | null = null;

  constructor(replica: Replica | null, log: EntryLog, options: TransactionQueueOptions = {}) {
    this.#replica = replica;
    this.#log = log;
    this.#waitQueue = new WaitQueue(options);
    const { tokenTimeoutMs = 100, blocksRenewals = false, maxBytes = Number.POSITIVE_INFINITY } = options;
    this.#maxBytes = maxBytes;
    this.#blocksRenewals = blocksRenewals;
    this.#token = new WriteToken(tokenTimeoutMs);
    this.#slowMs = tokenTimeoutMs > 0 ? tokenTimeoutMs / 2 : Number.POSITIVE_INFINITY;
  }

  /**
   * Queues a transaction. `run` is called again if another node's batch wins, so it must only affect the database.
   * @throws BusyError if the queue is full
   */
  start<T>(run: (writer: DatabaseSync) => T, options: StartOptions = {}): TransactionHandle<T> {
    const { isMigration = false, timeoutMs = LIMIT_MAX_MS } = options;
    let last: { readonly value: T } | null = null;
    const keepResult: Run = (writer) => {
      const checkSize = limitGrowth(writer, isMigration ? Number.POSITIVE_INFINITY : this.#maxBytes);
      last = { value: run(writer) };
      checkSize();
    };
    const kind = { ...ORDINARY, isMigration, mayJoin: !isMigration, limitMs: Math.min(timeoutMs, LIMIT_MAX_MS) };
    // Safe: the result is read only after `run` has succeeded.
    return this.#add(keepResult, kind, () => (last as unknown as { readonly value: T }).value);
  }

  /**
   * Takes the write lease and opens a transaction, which is rolled back after `limitMs`. All nodes wait for it to
   * end. If this node crashes, the others resume writing when the lease expires.
   * @throws BusyError if the queue is full
   */
  startOpen(limitMs: number, options: OpenOptions = {}): TransactionHandle<OpenTransaction> {
    const { enforcesForeignKeys = true } = options;
    // Without foreign keys, a transaction compares its violations with those of the confirmed state.
    const mayJoin = enforcesForeignKeys && options.mayJoin !== false;
    const begin = (): OpenTransaction => this.#begin(limitMs, { enforcesForeignKeys, mayJoin });
    return this.#add(nothing, { ...ORDINARY, takesLease: true, mayJoin }, begin);
  }

  /** Queues a batch of raw pages, after which this node has the write lease. */
  startPages(addPages: AddPages): TransactionHandle<void> {
    return this.#add(nothing, { ...ORDINARY, takesLease: true, mayJoin: false, addPages }, nothing);
  }

  get hasOpen(): boolean {
    return this.#open !== null;
  }

  /** False if the pending batch must stay in the file, because it is growing or has a transaction open on top of it. */
  get isStashable(): boolean {
    return this.#shared === null || (this.#entry !== null && this.#open === null);
  }

  /** Calls `run` as soon as `isStashable`, before the next transaction starts. Resolves with its result. */
  whenStashable<T>(run: () => T): TransactionHandle<T> {
    const { done, waiting } = awaitTransaction(nothing, ORDINARY, run);
    this.#stashers.add(waiting);
    this.#resumeStashers();
    const abort = (error: unknown): void => {
      this.#stashers.delete(waiting);
      waiting.end({ error });
    };
    return { done, abort };
  }

  /** Call for every entry, in log order. See `Replica.apply` for `next` and `mayWait`. */
  apply(entry: Uint8Array, next: Uint8Array | null = null, mayWait: boolean = false): ApplyOutcome {
    return runSteps(this.applyInSteps(entry, next, mayWait));
  }

  /** Like `apply`. New transactions wait until the last step. */
  *applyInSteps(entry: Uint8Array, next: Uint8Array | null, mayWait: boolean): Steps<ApplyOutcome> {
    const replica = this.#replica;
    if (replica === null) {
      throw new TypeError('cannot apply an entry while the database file is being replaced');
    }
    const envelope = decodeEnvelope(entry);
    // Buffer the batch only if its sender is about to write another one.
    const waits = mayWait && envelope.wantsToken;
    const hasBatch = envelope.batch.byteLength > 0;
    const applied = hasBatch
      ? yield* this.#excludingTransactions(
          replica.applyInSteps(envelope.batch, next && decodeEnvelope(next).batch, waits),
        )
      : 'rejected';
    if (!replica.hasTransaction) {
      // Another node's entry has rolled it back.
      this.#open?.lose(leaseLostError());
    }
    // Each part of a large batch shows that its sender is alive. After a restart, the batch that took the lease is a
    // duplicate.
    if (applied === 'staged' || (envelope.holdsLease && (!hasBatch || applied === 'duplicate'))) {
      this.#token.renew(envelope.sender);
    } else if (applied === 'rejected') {
      this.#token.observe(envelope, hasBatch ? 'lost' : 'none');
      this.#announcement = envelope.sender === this.#token.ownId ? null : this.#announcement;
      this.#schedule();
    }
    if (applied === 'rejected' || applied === 'duplicate' || applied === 'staged') {
      return applied;
    }
    this.#token.observe(envelope, 'accepted');
    // A shared entry keeps the lease for the transaction on top of it, which may have been rolled back since.
    const isUsed = this.#open !== null || (this.#shared !== null && this.#token.isWantedByOthers);
    this.#hasUnusedLease = applied === 'confirmed' && envelope.holdsLease && !isUsed;
    this.#endBatch(applied === 'confirmed');
    this.#schedule();
    return applied;
  }

  /** Reports that the log will never accept `entry`. Its transactions are retried in smaller batches, or fail. */
  reject(entry: Uint8Array, error: unknown): void {
    if (entry === this.#announcement) {
      this.#announcement = null;
    }
    if (entry !== this.#entry) {
      return;
    }
    const batch = this.#batch;
    this.#open?.lose(baseLostError());
    this.#shared?.lose(error);
    this.#replica?.undo();
    this.#clearBatch();
    this.#fail(batch, error);
  }

  /** Appends an empty entry. A failed file is repaired when the next entry is applied, but the cluster may be idle. */
  requestEntry(): void {
    this.#announce(false);
  }

  /** True if this node is still waiting for `entry` to be decided. */
  isPending(entry: Uint8Array): boolean {
    return entry === this.#entry || entry === this.#announcement;
  }

  /**
   * Call before the file is closed or replaced. Transactions in flight are rejected with `INDETERMINATE`, because a
   * copy from another node may contain them. Queued transactions wait until `attach`.
   */
  detach(): void {
    this.#token.reset();
    this.#hasUnusedLease = false;
    this.#announcement = null;
    this.#cancelTokenTimer?.();
    this.#cancelLinger?.();
    this.#cancelLinger = null;
    const error = new IndeterminateError('the database was closed or replaced while the transaction was in flight');
    this.#open?.lose(error);
    // A slow batch may be why this node fell behind, which would happen again if its caller retried it without the lease.
    this.#needsLease ||= this.#batch.length > 0 && this.#runMs > this.#slowMs;
    this.#waitQueue.reject(this.#batch, error);
    this.#shared?.lose(error);
    this.#clearBatch();
    this.#replica = null;
    this.#schedule();
  }

  attach(replica: Replica): void {
    this.#replica = replica;
    this.#schedule();
  }

  /** Like `close`, but lets the batch in flight be decided, and resolves after that. */
  drain(error: Error): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>();
    this.#onDrained = resolve;
    this.#closedBy = error;
    this.#open?.lose(error);
    this.#schedule();
    return this.#replica === null ? Promise.resolve() : promise;
  }

  /** Rejects all queued and future transactions with `error`. Those in flight are rejected as in `detach`. */
  close(error: Error): void {
    this.#open?.lose(error);
    this.detach();
    this.#closedBy = error;
    this.#waitQueue.reject(this.#waitQueue.all, error);
  }

  *#excludingTransactions(steps: Steps<ApplyOutcome>): Steps<ApplyOutcome> {
    try {
      for (;;) {
        const step = steps.next();
        if (step.done === true) {
          return step.value;
        }
        // The replica has rolled it back, and its further statements would write over the frames of the batch.
        this.#open?.lose(leaseLostError());
        this.#isApplying = true;
        yield;
      }
    } finally {
      if (this.#isApplying) {
        this.#isApplying = false;
        this.#schedule();
      }
    }
  }

  #add<T>(run: Run, kind: Kind, result: () => T): TransactionHandle<T> {
    if (this.#closedBy !== null) {
      throw this.#closedBy;
    }
    const { started, waiting } = this.#make(run, kind, result);
    this.#waitQueue.add(waiting);
    this.#hasFollowUp ||= this.#cancelLinger !== null;
    this.#schedule();
    return started;
  }

  #make<T>(run: Run, kind: Kind, result: () => T): { started: TransactionHandle<T>; waiting: WaitingTransaction } {
    const { done, waiting } = awaitTransaction(run, kind, result);
    const abort = (reason: unknown): void => {
      this.#waitQueue.remove(waiting);
      waiting.abort(reason, { isSent: this.#batch.includes(waiting) });
    };
    return { started: { done, abort }, waiting };
  }

  /** Ends the batch in flight, if any: either it was confirmed, or it lost to another node's batch. */
  #endBatch(isConfirmed: boolean): void {
    const [batch, outcomes, own] = [this.#batch, this.#outcomes, this.#entry];
    const [shared, hadLease] = [this.#shared, this.#renewals !== null];
    this.#isLatestEmpty = isConfirmed && batch.length === 1 && batch[0]?.isBegin === true;
    this.#clearBatch();
    if (isConfirmed) {
      shared?.confirm();
      this.#waitQueue.onConfirmed();
      this.#needsLease &&= batch.length === 0;
      this.#linger();
      for (const [index, outcome] of outcomes.entries()) {
        batch[index]?.end(outcome);
      }
    } else {
      shared?.lose(leaseLostError());
      if (hadLease && shared === null) {
        // A slow transaction might lose the lease in every attempt.
        this.#needsLease = false;
        this.#waitQueue.reject(batch, leaseLostError());
      } else {
        this.#runMs = shared?.runMs ?? this.#runMs;
        this.#needsLease ||= batch.length > 0 && this.#runMs > this.#slowMs;
        this.#waitQueue.requeue(batch);
      }
      // The losing entry doubles as a request for the token, so no separate announcement is needed.
      this.#announcement ??= own !== null && !needsParts(decodeEnvelope(own).batch) ? own : null;
    }
  }

  /**
   * Handles the failure of a whole batch. If one transaction may have caused it, halving the batch isolates that one.
   */
  #fail(batch: readonly WaitingTransaction[], error: unknown): void {
    if (isSystemFault(error) || batch.length <= 1) {
      this.#waitQueue.reject(batch, error);
    } else {
      this.#waitQueue.requeueHalved(batch);
    }
    this.#schedule();
  }

  #clearBatch(): void {
    this.#batch = [];
    this.#outcomes = [];
    this.#entry = null;
    this.#shared = null;
    if (this.#open === null) {
      this.#stopRenewing();
    }
  }

  /** Starts a transaction under the lease, which is renewed until the transaction's outcome is known. */
  #useLease(limitMs: number): void {
    this.#hasUnusedLease = false;
    // Restarting the renewals for each transaction of a shared entry would wake the consensus thread each time.
    if (this.#renewals?.limitMs === limitMs && nowMs() - this.#renewals.sinceMs < RENEWAL_INTERVAL_MS) {
      return;
    }
    this.#renewals = { sinceMs: nowMs(), limitMs };
    const renewal = { sender: this.#token.ownId, wantsToken: true, holdsLease: true, batch: new Uint8Array(0) };
    this.#log.startRenewing(encodeEnvelope(renewal), limitMs);
  }

  #stopRenewing(): void {
    if (this.#renewals !== null) {
      this.#renewals = null;
      this.#log.stopRenewing();
    }
  }

  /** Schedules the next batch in a microtask, so that transactions started in the same tick share it. */
  #schedule(): void {
    if (this.#isScheduled) {
      return;
    }
    this.#isScheduled = true;
    // Not `queueMicrotask`, which fake timers replace.
    void Promise.resolve().then(() => {
      this.#isScheduled = false;
      this.#resumeStashers();
      if (this.#replica !== null && this.#entry === null && this.#open === null && !this.#isApplying) {
        this.#runNext(this.#replica);
      }
    });
  }

  #resumeStashers(): void {
    for (const waiting of this.isStashable ? this.#stashers : []) {
      this.#stashers.delete(waiting);
      waiting.end(null);
    }
  }

  #runNext(replica: Replica): void {
    if (this.#shared !== null) {
      this.#shared.advance({ mayGrow: this.#closedBy === null && !this.#needsLease });
      this.#schedule();
      return;
    }
    this.#cancelTokenTimer?.();
    this.#stopRenewing();
    if (this.#closedBy !== null) {
      this.#waitQueue.reject(this.#waitQueue.all, this.#closedBy);
      this.#onDrained?.();
    }
    // The last transaction was rolled back, so no batch has passed the token on.
    if (this.#token.hasLease && !this.#hasUnusedLease && this.#token.isWantedByOthers) {
      this.#announce(false);
      return;
    }
    if (this.#waitQueue.all.length === 0) {
      if (this.#token.isHeld && this.#cancelLinger === null) {
        this.#announce(false);
      }
      return;
    }
    const waitMs = this.#token.waitMs();
    if (waitMs === 0) {
      this.#execute(replica, this.#waitQueue.takeBatch());
      return;
    }
    if (this.#token.isRequestDue) {
      this.#announce(true);
    }
    this.#cancelTokenTimer = after(waitMs, () => this.#schedule());
  }

  /** Appends an entry without a batch, which requests or releases the write token. */
  #announce(wantsToken: boolean): void {
    this.#hasUnusedLease = false;
    if (this.#announcement === null) {
      this.#announcement = encodeEnvelope({
        sender: this.#token.ownId,
        wantsToken,
        holdsLease: false,
        commitMs: this.#token.onAppend(),
        batch: new Uint8Array(0),
      });
      this.#log.append(this.#announcement);
    }
  }

  #linger(): void {
    this.#cancelLinger?.();
    this.#cancelLinger = after(0, () => {
      this.#cancelLinger = null;
      this.#schedule();
    });
  }

  #execute(replica: Replica, batch: readonly WaitingTransaction[]): void {
    const [first] = batch;
    // Synchronous transactions start the entry of the open transaction behind them, unless they are known to be slow.
    const precedesBegin = first?.isAlone === false && !this.#needsLease && this.#waitQueue.hasBegin;
    if (this.#commitAppendedMs !== null) {
      // A lease that a commit has kept is not renewed, so it may have expired while this thread was blocked. Only a
      // shared entry uses it, because any other batch that loses under the lease is not retried.
      const isShared = first?.isBegin === true || precedesBegin;
      this.#hasUnusedLease &&= isShared && nowMs() - this.#commitAppendedMs < KEPT_LEASE_MS;
    }
    const hasLease = this.#hasUnusedLease && this.#token.hasLease;
    const takesLease = first?.kind.takesLease === true;
    if (hasLease && first?.isBegin) {
      first.end(null);
      this.#schedule();
      return;
    }
    if (hasLease && precedesBegin && this.#share(replica, (shared) => shared.tryRun(batch))) {
      return;
    }
    try {
      if (this.#needsLease && !hasLease && !takesLease) {
        this.#takeLease(replica, batch);
        return;
      }
      if (hasLease && !takesLease) {
        this.#useLease(Math.max(...batch.map(({ kind }) => kind.limitMs)));
      }
      const startMs = nowMs();
      const executed = executeBatch(replica, batch, this.#log.appliedState());
      this.#runMs = nowMs() - startMs;
      if (hasLease || takesLease || !needsParts(executed.entry)) {
        // Taking the lease for the open transaction behind the batch saves that transaction an entry.
        this.#append(batch, executed, takesLease || (precedesBegin && !hasLease));
      } else {
        // The batch must be sent in parts, and without the lease it would always lose to smaller batches.
        replica.undo();
        this.#needsLease = true;
        this.#takeLease(replica, batch);
      }
    } catch (error) {
      if (error instanceof ReplicaFileError && error.code === 'DIVERGED') {
        // The batch met a damaged page, and was never proposed. It runs again once the file has been replaced.
        this.#waitQueue.requeue(batch.filter((waiting) => !this.#waitQueue.all.includes(waiting)));
        this.detach();
      } else {
        // The whole batch was rolled back, for example by a deferred constraint, which SQLite checks at commit.
        this.#fail(batch, error);
      }
      if (error instanceof ReplicaFileError) {
        this.requestEntry();
      }
    }
  }

  /** Requeues the batch, and first writes an empty batch that takes the lease. */
  #takeLease(replica: Replica, batch: readonly WaitingTransaction[]): void {
    this.#waitQueue.requeue(batch);
    const leaseDoublings = this.#blocksRenewals ? doublingsFor(this.#runMs) : 0;
    this.#append([], replica.execute([], this.#log.appliedState()), true, leaseDoublings);
  }

  #append(
    batch: readonly WaitingTransaction[],
    { outcomes, entry }: Executed,
    holdsLease: boolean,
    leaseDoublings = 0,
  ): void {
    const wantsToken = this.#hasFollowUp || this.#waitQueue.all.length > 0;
    // The entry that opens a transaction leaves the flag set, so that its commit can keep the lease.
    this.#hasFollowUp &&= batch[0]?.isBegin === true;
    this.#commitAppendedMs = batch[0]?.isAlone === false ? nowMs() : null;
    this.#batch = batch;
    this.#outcomes = outcomes;
    const [sender, commitMs] = [this.#token.ownId, this.#token.onAppend()];
    this.#entry = encodeEnvelope({ sender, wantsToken, holdsLease, leaseDoublings, commitMs, batch: entry });
    releaseBuffer(entry);
    this.#log.append(this.#entry);
  }

  /** Calls `add` with the entry that is growing, or with a new one. Returns whether the entry has transactions. */
  #share(replica: Replica, add: (shared: SharedEntry) => void): boolean {
    const shared = this.#shared ?? this.#newSharedEntry(replica);
    add(shared);
    if (shared.transactions.length > 0) {
      // The entry continues to add to this array.
      [this.#shared, this.#batch] = [shared, shared.transactions];
      this.#isLatestEmpty = false;
      this.#schedule();
    }
    return this.#shared !== null;
  }

  #newSharedEntry(replica: Replica): SharedEntry {
    const shared: SharedEntry = new SharedEntry({
      replica,
      waitQueue: this.#waitQueue,
      appliedState: this.#log.appliedState,
      useLease: (limitMs) => this.#useLease(limitMs),
      append: (entry) => {
        // Keeping the lease saves the next open transaction the entry that would take it.
        const expectsBegin = this.#waitQueue.all.length > 0 ? this.#waitQueue.hasBegin : this.#hasFollowUp;
        const holdsLease = this.#open !== null || (expectsBegin && !this.#token.isWantedByOthers);
        this.#append(shared.transactions, { outcomes: shared.outcomes, entry }, holdsLease);
      },
    });
    return shared;
  }

  /** Opens a transaction. This node must have the write lease. */
  #begin(limitMs: number, options: Required<OpenOptions>): OpenTransaction {
    const replica = this.#replica;
    if (replica === null) {
      throw new TypeError('cannot begin a transaction while the database file is being replaced');
    }
    if (this.#closedBy !== null) {
      throw this.#closedBy;
    }
    this.#useLease(limitMs);
    const base = this.#shared;
    const writer = replica.begin(options);
    const checkSize = limitGrowth(writer, this.#maxBytes);
    const commit = (): TransactionHandle<void> => {
      checkSize();
      const { started, waiting } = this.#make(nothing, ORDINARY, nothing);
      // A transaction that has outlasted its base is alone in the next entry. Otherwise a series of slow ones would keep
      // other nodes, read-only transactions and checkpoints waiting forever.
      const isLast = !options.mayJoin || base?.state === 'confirmed';
      this.#share(replica, (shared) => shared.commit(writer, waiting, { isLast }));
      return started;
    };
    const onEnd = (): void => {
      this.#open = null;
      this.#schedule();
    };
    const ending = { commit, rollBack: () => replica.rollBack(), onEnd };
    this.#open = new OpenTransaction(writer, limitMs, ending, { base, followsEmptyBatch: this.#isLatestEmpty });
    return this.#open;
  }
}

/**
 * Executes a batch according to the kind of its first transaction. A transaction with `isAlone` must be the only one.
 */
function executeBatch(replica: Replica, batch: readonly WaitingTransaction[], applied: Uint8Array): Executed {
  const [first] = batch;
  const { isMigration, addPages } = first?.kind ?? ORDINARY;
  if (addPages !== null) {
    return replica.executeWithPages(addPages, applied);
  }
  const runs = batch.map(({ run }) => run);
  return replica.execute(runs, applied, { enforcesForeignKeys: !isMigration });
}

function leaseLostError(): ConsensusError {
  return new ConsensusError(
    'TIMEOUT',
    'the transaction was not applied: its write lease expired and another node wrote, because this node was ' +
      'unreachable or the transaction exceeded its time limit',
  );
}

/** SQLITE_NOMEM, SQLITE_IOERR, SQLITE_CORRUPT and SQLITE_FULL. */
const CODES: ReadonlySet<number> = new Set([7, 10, 11, 13]);

/** True if the error was not caused by a particular transaction, so retrying in smaller batches would not help. */
function isSystemFault(error: unknown): boolean {
  if (error instanceof ReplicaFileError || error instanceof NoSpaceError) {
    return true;
  }
  return isError(error) && 'errcode' in error && CODES.has(Number(error.errcode) % 256);
}
