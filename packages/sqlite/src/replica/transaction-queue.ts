/**
 * Transactions of one node, run in groups: while the log decides on one group, the next transactions gather. Those of a
 * group that lost to another node's run again, before all that came later.
 *
 * The leader has the shortest way to the log and would win every time. So nodes that write at the same time take turns, see
 * turns.ts. A node that needs more time than others asks for it: its group says how long they are to write nothing.
 * Statements need not wait for the turn of their node, see errands.ts.
 */
import type { DatabaseSync } from 'node:sqlite';
import { IndeterminateError, TimeoutError } from 'zlayer-consensus';
import { freeBytes } from 'zlayer-consensus/internal';
import { ReplicaFileError } from '../errors.ts';
import { ENTRY_BYTES_MAX } from '../group/stored-group.ts';
import { after, nowMs } from '../system/pause.ts';
import { Errands, NO_ERRANDS } from './errands.ts';
import { executeGroup } from './execute-group.ts';
import { isFaultOfMachine } from './fault-of-machine.ts';
import { COMMIT_MS, NeededTime } from './needed-time.ts';
import { OpenTransaction } from './open-transaction.ts';
import type { EntryLog, StartOptions, TransactionQueueOptions } from './queue-options.ts';
import type { AddPages, Applied, Executed, ExecuteOptions, Replica } from './replica.ts';
import type { Outcome, Run } from './run-transactions.ts';
import { decodeSent, encodeSent, type SentEntry } from './sent-entry.ts';
import type { Started } from './started.ts';
import { Turns } from './turns.ts';
import { WaitingLine } from './waiting-line.ts';
import {
  awaitTransaction,
  emptyTransaction,
  type Kind,
  nothing,
  ORDINARY,
  type WaitingTransaction,
} from './waiting-transaction.ts';

const OFFERED = 'the statement failed here, but another node may run it yet';

export class TransactionQueue {
  /** Null while the file is replaced. */
  #replica: Replica | null;
  readonly #log: EntryLog;
  readonly #line: WaitingLine;
  readonly #needed: NeededTime;
  readonly #turns: Turns;
  readonly #errands: Errands;
  /** An entry from which others learn whether this node wants to write: one of its own, or a group that has lost. */
  #notice: Uint8Array | null = null;
  #forgetPatience: (() => void) | null = null;
  /** The group on which the log has not decided, with what its transactions will be told. */
  #group: readonly WaitingTransaction[] = [];
  #outcomes: readonly Outcome[] = [];
  #entry: Uint8Array | null = null;
  #open: OpenTransaction | null = null;
  /** Callers who were just answered come back at once, if they do. Null when they had the time to. */
  #forgetComing: (() => void) | null = null;
  #hasComeBack = false;
  #isScheduled = false;
  #closedBy: Error | null = null;

  constructor(replica: Replica | null, log: EntryLog, options: TransactionQueueOptions = {}) {
    this.#replica = replica;
    this.#log = log;
    this.#line = new WaitingLine(options);
    const { patienceMs = 100 } = options;
    this.#turns = new Turns(patienceMs);
    this.#errands = new Errands(this.#turns.ownName);
    this.#needed = new NeededTime(patienceMs);
  }

  /**
   * `run` is called again when another node was faster: it must have no effects but on the database.
   * @throws BusyError when too many transactions wait
   */
  start<T>(run: (writer: DatabaseSync) => T, { isMigration = false, statement = null }: StartOptions = {}): Started<T> {
    let last: { readonly value: T } | null = null;
    const keepResult: Run = (writer) => {
      last = { value: run(writer) };
    };
    const kind = { isMigration, statement, turnMs: 0, addPages: null };
    // A cast: it has run when it is done.
    return this.#add(keepResult, kind, () => (last as unknown as { readonly value: T }).value);
  }

  /**
   * Resolves with a transaction that may stay open for `limitMs`, and is rolled back then. All others wait for its end, on
   * every node. If this one dies, they go on when the time is over.
   * @throws BusyError when too many transactions wait
   */
  startOpen(limitMs: number, options: ExecuteOptions = {}): Started<OpenTransaction> {
    return this.#add(nothing, { ...ORDINARY, turnMs: limitMs + COMMIT_MS }, () => this.#begin(limitMs, options));
  }

  /** Resolves when the log has a group with these pages, after which other nodes write nothing for `turnMs`. */
  startPages(addPages: AddPages, turnMs: number): Started<void> {
    return this.#add(nothing, { ...ORDINARY, turnMs, addPages }, nothing);
  }

  get hasOpen(): boolean {
    return this.#open !== null;
  }

  /** To be called with each entry, in the order of the log. `next` and `mayWait`: as for `Replica.apply`. */
  apply(entry: Uint8Array, next: Uint8Array | null = null, mayWait: boolean = false): Applied {
    const replica = this.#replica;
    if (replica === null) {
      throw new TypeError('an entry is applied while the file is replaced');
    }
    const sent = decodeSent(entry);
    const { groupId } = replica.position;
    // A caller who is answered by this group must be able to read it, whatever becomes of the file.
    const waits = mayWait && sent.wantsTurn && sent.isBrief === true && this.#errands.offered.length === 0;
    const hasGroup = sent.group.byteLength > 0;
    const applied = hasGroup ? replica.apply(sent.group, next && decodeSent(next).group, waits) : 'refused';
    if (!hasGroup) {
      this.#errands.noteOffer(sent, groupId);
    }
    if (applied === 'refused') {
      this.#turns.note(sent, hasGroup ? 'lost' : 'none');
      this.#notice = sent.sender === this.#turns.ownName ? null : this.#notice;
      this.#schedule();
    }
    if (applied === 'refused' || applied === 'known' || applied === 'ahead') {
      return applied;
    }
    this.#turns.note(sent, 'counts', replica.position.turnMs);
    if (replica.position.groupId !== groupId) {
      this.#noteAnswers(sent, groupId);
    }
    this.#endGroup(applied === 'kept');
    this.#schedule();
    return applied;
  }

  /** The log will never take this entry: its transactions run again in smaller groups, and fail alone. */
  refuse(entry: Uint8Array, error: unknown): void {
    if (entry === this.#notice) {
      this.#notice = null;
    }
    if (entry !== this.#entry) {
      return;
    }
    const group = this.#group;
    this.#replica?.undo();
    this.#forgetGroup();
    this.#fail(group, error);
  }

  /** A file that has failed is replaced when the next entry is applied, and nobody else may be writing. */
  askForEntry(): void {
    this.#tell(false);
  }

  /** Whether this entry has yet to come from the log. */
  isPending(entry: Uint8Array): boolean {
    return entry === this.#entry || entry === this.#notice;
  }

  /**
   * Before the file is closed or replaced. What the log has not decided is rejected as `INDETERMINATE`: a copy of another
   * node's file may hold it. Other transactions wait until `attach`.
   */
  detach(): void {
    this.#turns.forget();
    this.#notice = null;
    this.#forgetPatience?.();
    this.#forgetComing?.();
    this.#forgetComing = null;
    const error = new IndeterminateError('the database was closed or replaced before the log had the transaction');
    this.#open?.lose(error);
    this.#line.reject([...this.#group, ...this.#errands.offered], error);
    this.#errands.forget();
    this.#forgetGroup();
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
    this.#line.reject(this.#line.all, error);
  }

  #add<T>(run: Run, kind: Kind, result: () => T): Started<T> {
    if (this.#closedBy !== null) {
      throw this.#closedBy;
    }
    const { started, waiting } = this.#make(run, kind, result);
    this.#line.add(waiting);
    this.#hasComeBack ||= this.#forgetComing !== null;
    this.#schedule();
    return started;
  }

  #make<T>(run: Run, kind: Kind, result: () => T): { started: Started<T>; waiting: WaitingTransaction } {
    const { done, waiting } = awaitTransaction(run, kind, result);
    const giveUp = (reason: unknown): void => {
      this.#line.remove(waiting);
      waiting.giveUp(reason, { isSent: this.#group.includes(waiting) || this.#errands.offered.includes(waiting) });
    };
    return { started: { done, giveUp }, waiting };
  }

  /** A caller that was answered has had its turn. */
  #noteAnswers(sent: SentEntry, previousId: string): void {
    for (const sender of this.#errands.noteGroup(sent, previousId)) {
      this.#turns.note({ sender, wantsTurn: false }, 'none');
    }
  }

  /** A group counts: that of this node, or another one, to which it has lost. */
  #endGroup(isKept: boolean): void {
    const [group, outcomes, own] = [this.#group, this.#outcomes, this.#entry];
    this.#forgetGroup();
    if (isKept) {
      this.#line.noteKept();
      if (group.length > 0) {
        this.#needed.noteKept();
      }
      this.#expectCallers();
      for (const [index, outcome] of outcomes.entries()) {
        group[index]?.end(outcome);
      }
    } else {
      this.#open?.loseByTime();
      if (group.length > 0) {
        this.#needed.noteLost();
      }
      this.#line.putBack(group);
      // It will lose, and tells others by that who is to have the next turn.
      this.#notice ??= own !== null && own.byteLength <= ENTRY_BYTES_MAX ? own : null;
    }
  }

  /** If one of these transactions takes the others with it, it is found by running fewer at a time. */
  #fail(group: readonly WaitingTransaction[], error: unknown): void {
    const { offered } = this.#errands;
    const [first] = group;
    if (isFaultOfMachine(error) || (group.length <= 1 && !group.some((waiting) => offered.includes(waiting)))) {
      this.#line.reject(offered, new IndeterminateError(OFFERED, { cause: error }));
      this.#line.reject(group, error);
    } else if (group.length === 1 && first !== undefined) {
      // It might succeed on another node after its caller was told that it failed: an empty group ends the offer first.
      first.staysHome = true;
      this.#line.putBackHalved([emptyTransaction(), first]);
    } else {
      this.#line.putBackHalved(group);
    }
    this.#schedule();
  }

  #forgetGroup(): void {
    this.#group = [];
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
    this.#forgetPatience?.();
    if (this.#line.all.length === 0) {
      if (this.#turns.isOwn && this.#forgetComing === null) {
        this.#tell(false);
      }
      return;
    }
    const restMs = this.#turns.restMs();
    if (restMs === 0) {
      this.#execute(replica, this.#line.takeGroup());
      return;
    }
    // The next one to write is as fast by itself.
    const mayOffer = this.#turns.place > 1 && this.#notice === null;
    const offer = mayOffer ? this.#errands.offer(this.#line.all, replica.position.groupId) : undefined;
    if (offer !== undefined || !this.#turns.isKnown) {
      this.#tell(true, offer);
    }
    this.#forgetPatience = after(restMs, () => this.#schedule());
  }

  /** Lets others know whether this node wants to write. */
  #tell(wantsTurn: boolean, errands?: Uint8Array): void {
    if (this.#notice === null) {
      this.#notice = encodeSent({ sender: this.#turns.ownName, wantsTurn, errands, group: new Uint8Array(0) });
      this.#log.append(this.#notice);
    }
  }

  #expectCallers(): void {
    this.#forgetComing?.();
    this.#forgetComing = after(0, () => {
      this.#forgetComing = null;
      this.#schedule();
    });
  }

  #execute(replica: Replica, own: readonly WaitingTransaction[]): void {
    const isShared = !this.#turns.isGranted && !own.some(({ isAlone }) => isAlone);
    const { transactions, answers } = isShared ? this.#errands.take() : NO_ERRANDS;
    const group = [...own, ...transactions];
    try {
      const isAlone = this.#turns.isGranted || group.some(({ kind }) => kind.turnMs > 0);
      if (this.#needed.turnMs > 0 && !isAlone) {
        this.#askForTime(replica, group);
        return;
      }
      const startMs = nowMs();
      const executed = executeGroup(replica, group, this.#log.appliedState());
      this.#needed.noteRun(nowMs() - startMs);
      if (this.#turns.isGranted || executed.entry.byteLength <= ENTRY_BYTES_MAX) {
        this.#append(group, executed, answers());
      } else {
        // It travels in parts, and others would always be faster.
        replica.undo();
        this.#needed.noteLarge(executed.entry.byteLength);
        this.#askForTime(replica, group);
      }
    } catch (error) {
      // The whole group was rolled back: by a deferred constraint, for instance, which SQLite checks at the end.
      this.#fail(group, error);
      if (error instanceof ReplicaFileError) {
        this.askForEntry();
      }
    }
  }

  /** Others are told first that this node needs more than they wait; then the group runs. */
  #askForTime(replica: Replica, group: readonly WaitingTransaction[]): void {
    this.#line.putBack(group);
    this.#append([], replica.execute([], this.#log.appliedState(), { turnMs: this.#needed.turnMs }));
  }

  #append(group: readonly WaitingTransaction[], { outcomes, entry }: Executed, errands?: Uint8Array): void {
    const wantsTurn = this.#hasComeBack || this.#line.all.length > 0;
    this.#hasComeBack = false;
    this.#group = group;
    this.#outcomes = outcomes;
    const isBrief = group[0]?.kind.turnMs === 0;
    this.#entry = encodeSent({ sender: this.#turns.ownName, wantsTurn, isBrief, errands, group: entry });
    freeBytes(entry);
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
    const commit = (writer: DatabaseSync): Started<void> => {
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
