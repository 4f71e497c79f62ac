/**
 * Transactions of one node, run in groups: while the log decides on one group, the next transactions gather. Those of a
 * group that lost to another node's run again, before all that came later.
 *
 * The leader has the shortest way to the log and would win every time. So nodes that write at the same time take turns, see
 * turns.ts. A node that needs more time than others asks for it: its group says how long they are to write nothing.
 * Statements need not wait for the turn of their node, see errands.ts.
 */
import type { DatabaseSync } from 'node:sqlite';
import { IndeterminateError, NoSpaceError, TimeoutError } from 'zlayer-consensus';
import { releaseBuffer } from 'zlayer-consensus/internal';
import { ENTRY_BYTES_MAX } from '../batch/large-batch.ts';
import type { Statement } from '../database/transaction.ts';
import { ReplicaFileError } from '../errors.ts';
import { after, nowMs } from '../system/pause.ts';
import { Delegation, NO_DELEGATED_WORK } from './delegation.ts';
import { decodeEnvelope, type Envelope, encodeEnvelope } from './envelope.ts';
import { OpenTransaction } from './open-transaction.ts';
import type { AddPages, ApplyOutcome, Executed, ExecuteOptions, Outcome, Replica, Run } from './replica.ts';
import {
  awaitTransaction,
  emptyTransaction,
  type Kind,
  nothing,
  ORDINARY,
  type TransactionHandle,
  type WaitingTransaction,
  WaitQueue,
  type WaitQueueOptions,
} from './waiting-transaction.ts';
import { COMMIT_MS, HoldEstimator, WriteToken } from './write-token.ts';

/** What the queue of transactions is given. */

/** The replicated log, as far as it is needed to write. */
export interface EntryLog {
  /** Appends an entry, at least once, unless the node stops. */
  readonly append: (entry: Uint8Array) => void;
  /** How far this node has applied the log, in the words of the log. */
  readonly appliedState: () => Uint8Array;
}

export interface TransactionQueueOptions extends WaitQueueOptions {
  /** How long this node waits for another one whose turn it is; with 0 it never does. Default: 100. */
  readonly tokenTimeoutMs?: number;
}

export interface StartOptions {
  /** Run alone, and without foreign keys? Default `false`. */
  readonly isMigration?: boolean;
  /** What the function does, if another node may do it instead. */
  readonly statement?: Statement | null;
}

const STILL_OFFERED = 'the statement failed here, but another node may run it yet';

export class TransactionQueue {
  /** Null while the file is replaced. */
  #replica: Replica | null;
  readonly #log: EntryLog;
  readonly #waitQueue: WaitQueue;
  readonly #holdEstimator: HoldEstimator;
  readonly #token: WriteToken;
  readonly #delegation: Delegation;
  /** An entry from which others learn whether this node wants to write: one of its own, or a group that has lost. */
  #announcement: Uint8Array | null = null;
  #cancelTokenTimer: (() => void) | null = null;
  /** The group on which the log has not decided, with what its transactions will be told. */
  #batch: readonly WaitingTransaction[] = [];
  #outcomes: readonly Outcome[] = [];
  #entry: Uint8Array | null = null;
  #open: OpenTransaction | null = null;
  /** Callers who were just answered come back at once, if they do. Null when they had the time to. */
  #cancelLinger: (() => void) | null = null;
  #hasFollowUp = false;
  #isScheduled = false;
  #closedBy: Error | null = null;

  constructor(replica: Replica | null, log: EntryLog, options: TransactionQueueOptions = {}) {
    this.#replica = replica;
    this.#log = log;
    this.#waitQueue = new WaitQueue(options);
    const { tokenTimeoutMs = 100 } = options;
    this.#token = new WriteToken(tokenTimeoutMs);
    this.#delegation = new Delegation(this.#token.ownId);
    this.#holdEstimator = new HoldEstimator(tokenTimeoutMs);
  }

  /**
   * `run` is called again when another node was faster: it must have no effects but on the database.
   * @throws BusyError when too many transactions wait
   */
  start<T>(
    run: (writer: DatabaseSync) => T,
    { isMigration = false, statement = null }: StartOptions = {},
  ): TransactionHandle<T> {
    let last: { readonly value: T } | null = null;
    const keepResult: Run = (writer) => {
      last = { value: run(writer) };
    };
    const kind = { isMigration, statement, holdMs: 0, addPages: null };
    // A cast: it has run when it is done.
    return this.#add(keepResult, kind, () => (last as unknown as { readonly value: T }).value);
  }

  /**
   * Resolves with a transaction that may stay open for `limitMs`, and is rolled back then. All others wait for its end, on
   * every node. If this one dies, they go on when the time is over.
   * @throws BusyError when too many transactions wait
   */
  startOpen(limitMs: number, options: ExecuteOptions = {}): TransactionHandle<OpenTransaction> {
    return this.#add(nothing, { ...ORDINARY, holdMs: limitMs + COMMIT_MS }, () => this.#begin(limitMs, options));
  }

  /** Resolves when the log has a group with these pages, after which other nodes write nothing for `holdMs`. */
  startPages(addPages: AddPages, holdMs: number): TransactionHandle<void> {
    return this.#add(nothing, { ...ORDINARY, holdMs, addPages }, nothing);
  }

  get hasOpen(): boolean {
    return this.#open !== null;
  }

  /** To be called with each entry, in the order of the log. `next` and `mayWait`: as for `Replica.apply`. */
  apply(entry: Uint8Array, next: Uint8Array | null = null, mayWait: boolean = false): ApplyOutcome {
    const replica = this.#replica;
    if (replica === null) {
      throw new TypeError('an entry is applied while the file is replaced');
    }
    const envelope = decodeEnvelope(entry);
    const { batchId } = replica.position;
    // A caller who is answered by this group must be able to read it, whatever becomes of the file.
    const waits =
      mayWait && envelope.wantsToken && envelope.hasNoHold === true && this.#delegation.offered.length === 0;
    const hasBatch = envelope.batch.byteLength > 0;
    const applied = hasBatch ? replica.apply(envelope.batch, next && decodeEnvelope(next).batch, waits) : 'rejected';
    if (!hasBatch) {
      this.#delegation.onOffer(envelope, batchId);
    }
    if (applied === 'rejected') {
      this.#token.observe(envelope, hasBatch ? 'lost' : 'none');
      this.#announcement = envelope.sender === this.#token.ownId ? null : this.#announcement;
      this.#schedule();
    }
    if (applied === 'rejected' || applied === 'duplicate' || applied === 'staged') {
      return applied;
    }
    this.#token.observe(envelope, 'accepted', replica.position.holdMs);
    if (replica.position.batchId !== batchId) {
      this.#settleDelegated(envelope, batchId);
    }
    this.#endBatch(applied === 'confirmed');
    this.#schedule();
    return applied;
  }

  /** The log will never take this entry: its transactions run again in smaller groups, and fail alone. */
  reject(entry: Uint8Array, error: unknown): void {
    if (entry === this.#announcement) {
      this.#announcement = null;
    }
    if (entry !== this.#entry) {
      return;
    }
    const batch = this.#batch;
    this.#replica?.undo();
    this.#clearBatch();
    this.#fail(batch, error);
  }

  /** A file that has failed is replaced when the next entry is applied, and nobody else may be writing. */
  requestEntry(): void {
    this.#announce(false);
  }

  /** Whether this entry has yet to come from the log. */
  isPending(entry: Uint8Array): boolean {
    return entry === this.#entry || entry === this.#announcement;
  }

  /**
   * Before the file is closed or replaced. What the log has not decided is rejected as `INDETERMINATE`: a copy of another
   * node's file may hold it. Other transactions wait until `attach`.
   */
  detach(): void {
    this.#token.reset();
    this.#announcement = null;
    this.#cancelTokenTimer?.();
    this.#cancelLinger?.();
    this.#cancelLinger = null;
    const error = new IndeterminateError('the database was closed or replaced before the log had the transaction');
    this.#open?.lose(error);
    this.#waitQueue.reject([...this.#batch, ...this.#delegation.offered], error);
    this.#delegation.reset();
    this.#clearBatch();
    this.#replica = null;
  }

  attach(replica: Replica): void {
    this.#replica = replica;
    this.#schedule();
  }

  /** Rejects all transactions, now and later, with `error`: they were not done. */
  close(error: Error): void {
    this.#open?.lose(error);
    this.detach();
    this.#closedBy = error;
    this.#waitQueue.reject(this.#waitQueue.all, error);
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
      waiting.abort(reason, { isSent: this.#batch.includes(waiting) || this.#delegation.offered.includes(waiting) });
    };
    return { started: { done, abort }, waiting };
  }

  /** A caller that was answered has had its turn. */
  #settleDelegated(envelope: Envelope, previousId: string): void {
    for (const sender of this.#delegation.onBatch(envelope, previousId)) {
      this.#token.observe({ sender, wantsToken: false }, 'none');
    }
  }

  /** A group counts: that of this node, or another one, to which it has lost. */
  #endBatch(isConfirmed: boolean): void {
    const [batch, outcomes, own] = [this.#batch, this.#outcomes, this.#entry];
    this.#clearBatch();
    if (isConfirmed) {
      this.#waitQueue.onConfirmed();
      if (batch.length > 0) {
        this.#holdEstimator.onConfirmed();
      }
      this.#linger();
      for (const [index, outcome] of outcomes.entries()) {
        batch[index]?.end(outcome);
      }
    } else {
      this.#open?.timeOut();
      if (batch.length > 0) {
        this.#holdEstimator.onLost();
      }
      this.#waitQueue.requeue(batch);
      // It will lose, and tells others by that who is to have the next turn.
      this.#announcement ??= own !== null && own.byteLength <= ENTRY_BYTES_MAX ? own : null;
    }
  }

  /** If one of these transactions takes the others with it, it is found by running fewer at a time. */
  #fail(batch: readonly WaitingTransaction[], error: unknown): void {
    const { offered } = this.#delegation;
    const [first] = batch;
    if (isSystemFault(error) || (batch.length <= 1 && !batch.some((waiting) => offered.includes(waiting)))) {
      this.#waitQueue.reject(offered, new IndeterminateError(STILL_OFFERED, { cause: error }));
      this.#waitQueue.reject(batch, error);
    } else if (batch.length === 1 && first !== undefined) {
      // It might succeed on another node after its caller was told that it failed: an empty group ends the offer first.
      first.isLocalOnly = true;
      this.#waitQueue.requeueHalved([emptyTransaction(), first]);
    } else {
      this.#waitQueue.requeueHalved(batch);
    }
    this.#schedule();
  }

  #clearBatch(): void {
    this.#batch = [];
    this.#outcomes = [];
    this.#entry = null;
  }

  /** Transactions that are started in one turn become one group. */
  #schedule(): void {
    if (this.#isScheduled) {
      return;
    }
    this.#isScheduled = true;
    queueMicrotask(() => {
      this.#isScheduled = false;
      if (this.#replica !== null && this.#entry === null && this.#open === null) {
        this.#runNext(this.#replica);
      }
    });
  }

  #runNext(replica: Replica): void {
    this.#cancelTokenTimer?.();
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
    // The next one to write is as fast by itself.
    const mayOffer = this.#token.queuePosition > 1 && this.#announcement === null;
    const offer = mayOffer ? this.#delegation.offer(this.#waitQueue.all, replica.position.batchId) : undefined;
    if (offer !== undefined || !this.#token.isQueued) {
      this.#announce(true, offer);
    }
    this.#cancelTokenTimer = after(waitMs, () => this.#schedule());
  }

  /** Lets others know whether this node wants to write. */
  #announce(wantsToken: boolean, delegation?: Uint8Array): void {
    if (this.#announcement === null) {
      this.#announcement = encodeEnvelope({
        sender: this.#token.ownId,
        wantsToken,
        delegation,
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

  #execute(replica: Replica, own: readonly WaitingTransaction[]): void {
    const isShared = !this.#token.isExtended && !own.some(({ isAlone }) => isAlone);
    const { transactions, offerResults } = isShared ? this.#delegation.take() : NO_DELEGATED_WORK;
    const batch = [...own, ...transactions];
    try {
      const isAlone = this.#token.isExtended || batch.some(({ kind }) => kind.holdMs > 0);
      if (this.#holdEstimator.holdMs > 0 && !isAlone) {
        this.#requestHold(replica, batch);
        return;
      }
      const startMs = nowMs();
      const executed = executeBatch(replica, batch, this.#log.appliedState());
      this.#holdEstimator.recordRun(nowMs() - startMs);
      if (this.#token.isExtended || executed.entry.byteLength <= ENTRY_BYTES_MAX) {
        this.#append(batch, executed, offerResults());
      } else {
        // It travels in parts, and others would always be faster.
        replica.undo();
        this.#holdEstimator.recordLarge(executed.entry.byteLength);
        this.#requestHold(replica, batch);
      }
    } catch (error) {
      // The whole group was rolled back: by a deferred constraint, for instance, which SQLite checks at the end.
      this.#fail(batch, error);
      if (error instanceof ReplicaFileError) {
        this.requestEntry();
      }
    }
  }

  /** Others are told first that this node needs more than they wait; then the group runs. */
  #requestHold(replica: Replica, batch: readonly WaitingTransaction[]): void {
    this.#waitQueue.requeue(batch);
    this.#append([], replica.execute([], this.#log.appliedState(), { holdMs: this.#holdEstimator.holdMs }));
  }

  #append(batch: readonly WaitingTransaction[], { outcomes, entry }: Executed, delegation?: Uint8Array): void {
    const wantsToken = this.#hasFollowUp || this.#waitQueue.all.length > 0;
    this.#hasFollowUp = false;
    this.#batch = batch;
    this.#outcomes = outcomes;
    const hasNoHold = batch[0]?.kind.holdMs === 0;
    this.#entry = encodeEnvelope({ sender: this.#token.ownId, wantsToken, hasNoHold, delegation, batch: entry });
    releaseBuffer(entry);
    this.#log.append(this.#entry);
  }

  /** This node has the turn: nobody else writes. */
  #begin(limitMs: number, options: ExecuteOptions): OpenTransaction {
    const replica = this.#replica;
    if (replica === null) {
      throw new TypeError('a transaction is begun while the file is replaced');
    }
    // It runs again if others did not wait for its commit.
    const tooLate = (): never => {
      throw new TimeoutError('the transaction', limitMs);
    };
    const commit = (writer: DatabaseSync): TransactionHandle<void> => {
      const entry = replica.commit(writer, this.#log.appliedState());
      const { started, waiting } = this.#make(tooLate, ORDINARY, nothing);
      this.#append([waiting], { outcomes: [null], entry });
      return started;
    };
    const onEnd = (): void => {
      this.#open = null;
      this.#schedule();
    };
    this.#open = new OpenTransaction(replica.begin(options), limitMs, {
      commit,
      rollBack: () => replica.rollBack(),
      onEnd,
    });
    return this.#open;
  }
}

/** Runs what waits as one group, in the way that its kind needs. */

/** `applied`: how far this node has applied the log. Of transactions that are run alone there may be one only. */
export function executeBatch(replica: Replica, batch: readonly WaitingTransaction[], applied: Uint8Array): Executed {
  const [first] = batch;
  const { isMigration, holdMs, addPages } = first?.kind ?? ORDINARY;
  if (addPages !== null) {
    return replica.executeWithPages(addPages, applied, holdMs);
  }
  const runs = batch.map(({ run }) => run);
  return replica.execute(runs, applied, { holdMs, enforcesForeignKeys: !isMigration });
}

/** Tells errors of the machine from those of a transaction. */

/** Result codes of SQLite: out of memory, failed I/O, damaged file, full disk. */
const CODES: ReadonlySet<number> = new Set([7, 10, 11, 13]);

/** Would it happen to any transaction? */
export function isSystemFault(error: unknown): boolean {
  if (error instanceof ReplicaFileError || error instanceof NoSpaceError) {
    return true;
  }
  return error instanceof Error && 'errcode' in error && CODES.has(Number(error.errcode) % 256);
}
