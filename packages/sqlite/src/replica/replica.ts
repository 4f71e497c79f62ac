/**
 * One node's part in a replicated database: runs groups, and applies entries of the log in their order.
 *
 * An entry names the group that its origin had before it. All nodes take it if that is the newest one they have, and
 * refuse it if not, so that they decide alike without asking one another. An origin that hears of another group first
 * undoes its own; whoever called runs it again. So transactions are serializable, whichever node runs them.
 *
 * ```text
 *   0  id of the group before : 16 bytes
 *  16  id of this group : 16 bytes
 *  32  what changed: see group-bytes.ts, and stored-group.ts for what is too large
 * ```
 */
import type { DatabaseSync } from 'node:sqlite';
import { encodeBatch } from '../batch/batch-codec.ts';
import { isInlineBatch, readPart, splitBatch } from '../batch/large-batch.ts';
import { ReplicaFileError } from '../errors.ts';
import { BufferArena } from '../file/buffer-arena.ts';
import { readUsedPages } from '../file/database-file.ts';
import type { Batch } from '../file/page-reader.ts';
import type { ReplicaFile } from '../file/replica-file.ts';
import type { PageCommit } from '../file/wal-format.ts';
import { Connection, connectionWithin } from '../sql/connection.ts';
import { ApplyBuffer } from './apply-buffer.ts';
import { movePosition, type NextPosition, NO_BATCH_ID, type Position, readPosition } from './position.ts';

const ID_BYTES = 16;

export interface Executed {
  readonly outcomes: readonly Outcome[];
  /** To be appended to the log, if need be more than once, until `apply` has decided on it. */
  readonly entry: Uint8Array;
}

export interface ExecuteOptions {
  /** With `false` a table can be made anew to which others refer. Default `true`. */
  readonly enforcesForeignKeys?: boolean;
  /** How long other nodes are to write nothing after the group, ms. Default: 0. */
  readonly holdMs?: number;
}

/** A group that has only its position yet. */
export interface EmptyBatch {
  readonly next: NextPosition;
  readonly batchId: string;
  /** Pages that SQLite uses, of `pageCount` that the file has. */
  readonly usedPages: number;
  readonly pageCount: number;
  /** Sees what is settled. */
  readonly connection: Connection;
}

/** Pages of a group, in which the position is that of `batchId`. */
export interface AddedPages extends PageCommit {
  readonly batchId: string;
}

export type AddPages = (batch: EmptyBatch) => AddedPages;

/**
 * What an entry did here:
 * - `kept`: it is the group that this node has run, and it counts now;
 * - `applied`: it is another node's group;
 * - `undone`: the same, and a group of this node lost to it, which has to run again;
 * - `refused`: another group came first, here as on all nodes;
 * - `known`: it is the newest group that the file has;
 * - `ahead`: it is a part of a group that comes later.
 */
export type ApplyOutcome = 'confirmed' | 'applied' | 'undone' | 'rejected' | 'duplicate' | 'staged';

export class Replica {
  readonly #file: ReplicaFile;
  readonly #buffer: ApplyBuffer;
  /** Holds the pages of the pending group. */
  readonly #arena = new BufferArena();
  #position: Position;
  #changedPages: readonly number[] = [];
  #enforcesForeignKeys = true;
  #pendingId: string | null = null;
  #pendingPages: readonly number[] = [];
  /** Is the pending group not in the file at the moment? */
  #isStashed = false;
  #isVerified: boolean;

  private constructor(file: ReplicaFile, position: Position, isVerified: boolean) {
    this.#file = file;
    this.#buffer = new ApplyBuffer(file);
    this.#position = position;
    this.#isVerified = isVerified;
  }

  /** For a file whose newest group is in the log, because it came from there. */
  static open(file: ReplicaFile, isVerified: boolean = true): Replica {
    return new Replica(file, readPosition(file.connection), isVerified);
  }

  /**
   * For a file that a process left, in whatever way. Its newest group may not be in the log, unless it is `sureGroupId`: it
   * is undone if possible, and the log is to be applied again from `position` on.
   */
  static recover(file: ReplicaFile, verifiedBatchId: string = NO_BATCH_ID): Replica {
    const position = undoUnverified(file, verifiedBatchId);
    return new Replica(file, position, position.batchId === verifiedBatchId);
  }

  /** Of the newest group that counts. */
  get position(): Position {
    return this.#position;
  }

  /** Is the log known to hold the newest group? After a crash it is not, until that has been applied again. */
  get isVerified(): boolean {
    return this.#isVerified;
  }

  /** Are there groups that count, and that the file gets only with `flush`? */
  get isAheadOfFile(): boolean {
    return !this.#buffer.isEmpty;
  }

  /** The numbers of the pages that the newest entry changed, unless it was refused or known. */
  get changedPages(): readonly number[] {
    return this.#changedPages;
  }

  /**
   * Runs transactions as one group, which is pending until `apply` keeps or undoes it. One that only reads or fails
   * needs its place in the log, too: nobody knows before whether what it has read was the newest.
   */
  execute(runs: readonly Run[], appliedBefore: Uint8Array, options: ExecuteOptions = {}): Executed {
    const writer = this.begin(options);
    try {
      const outcomes = runTransactions(writer, runs);
      return { outcomes, entry: this.commit(writer, appliedBefore, options.holdMs) };
    } catch (error) {
      this.rollBack();
      throw error;
    }
  }

  /** As `execute` in steps. Until `commit` or `rollBack` the transaction is rolled back when another group is applied. */
  begin({ enforcesForeignKeys = true }: ExecuteOptions = {}): DatabaseSync {
    this.flush();
    this.#enforceForeignKeys(enforcesForeignKeys);
    return this.#file.begin();
  }

  /** Makes what was written a pending group, and returns its entry. When it throws, the transaction is to be rolled back. */
  commit(writer: DatabaseSync, appliedBefore: Uint8Array, holdMs: number = 0): Uint8Array {
    // Otherwise the position would be a commit of its own, of which the log never hears.
    connectionWithin(Connection.of(writer));
    const id = movePosition(writer, { previousId: this.#position.batchId, appliedBefore, holdMs });
    this.#arena.reset();
    const entry = this.#propose(id, this.#file.commit(this.#arena));
    this.#enforceForeignKeys(true);
    return entry;
  }

  /** As `execute` without transactions, for a group that has pages which SQLite did not write. */
  executeWithPages(addPages: AddPages, appliedBefore: Uint8Array, holdMs: number): Executed {
    this.flush();
    const next = { previousId: this.#position.batchId, appliedBefore, holdMs };
    const { result: batchId } = this.#file.write((writer) => movePosition(writer, next));
    try {
      const usedPages = readUsedPages(this.#file.readPage(1).bytes);
      const { pageCount, connection } = this.#file;
      const added = addPages({ next, batchId, usedPages, pageCount, connection });
      return { outcomes: [null], entry: this.#propose(added.batchId, this.#file.extend(added)) };
    } catch (error) {
      this.#file.undo();
      throw error;
    }
  }

  rollBack(): void {
    this.#file.rollBack();
    this.#enforceForeignKeys(true);
  }

  /** Takes the pending group back: its entry will never be in the log. */
  undo(): void {
    this.#file.undo();
    this.#pendingId = null;
    this.#isStashed = false;
  }

  /**
   * Gives the file the state of the log, at once: a pending group is taken out, and comes back when the log has decided for
   * it.
   */
  stash(): void {
    if (this.#pendingId === null) {
      return;
    }
    this.#file.undo();
    this.#isStashed = true;
  }

  /** What to append to the log for the pending group if its entry is too large: the last one counts, after all others. */
  split(entry: Uint8Array): readonly Uint8Array[] {
    this.stash();
    const { parts, reference } = splitBatch(entry.subarray(2 * ID_BYTES), this.#file);
    const partIds = Buffer.from(this.#position.batchId + NO_BATCH_ID, 'hex');
    return [
      ...parts.map((part) => Buffer.concat([partIds, part])),
      Buffer.concat([entry.subarray(0, 2 * ID_BYTES), reference]),
    ];
  }

  /**
   * To be called with each entry, in the order of the log. Whoever names the `next` one applies that at once, and does not
   * look at the file before: it may get both together. With `mayWait`, which is for a group whose `holdMs` is 0, the file
   * may get another node's group only with `flush`.
   */
  apply(entry: Uint8Array, next: Uint8Array | null = null, mayWait: boolean = false): ApplyOutcome {
    try {
      return this.#apply(entry, mayWait || (next !== null && follows(next, entry)));
    } catch (error) {
      this.flush();
      throw error;
    }
  }

  /** Gives the file all groups that count. */
  flush(): void {
    this.#buffer.append();
  }

  #apply(entry: Uint8Array, mayWait: boolean): ApplyOutcome {
    const ids = Buffer.from(entry.subarray(0, 2 * ID_BYTES)).toString('hex');
    const [before, id] = [ids.slice(0, 2 * ID_BYTES), ids.slice(2 * ID_BYTES)];
    if (id === this.#position.batchId) {
      this.#isVerified = true;
      return 'duplicate';
    }
    const part = readPart(entry.subarray(2 * ID_BYTES), this.#buffer);
    if (before !== this.#position.batchId) {
      if (before === this.#position.previousId && isInlineBatch(entry.subarray(2 * ID_BYTES))) {
        this.#assertVerified();
      }
      return 'rejected';
    }
    // Otherwise this node alone would take a group that it has put on top of one which no other node has.
    this.#assertVerified();
    if (part !== null) {
      this.rollBack();
      this.stash();
      this.flush();
      this.#file.append(part);
      return 'staged';
    }
    const applied = this.#take(id, entry.subarray(2 * ID_BYTES));
    if (applied === 'rejected') {
      if (id !== this.#pendingId) {
        return 'rejected';
      }
      this.undo();
      return 'undone';
    }
    this.#pendingId = null;
    this.#isStashed = false;
    if (applied === 'applied' && mayWait) {
      this.#position = { batchId: id, previousId: before, appliedBefore: null, holdMs: 0 };
    } else {
      this.flush();
      this.#position = readPosition(this.#file.connection);
    }
    return applied;
  }

  #enforceForeignKeys(isEnforced: boolean): void {
    if (this.#enforcesForeignKeys === isEnforced) {
      return;
    }
    this.#file.enforceForeignKeys(isEnforced);
    this.#enforcesForeignKeys = isEnforced;
  }

  #propose(id: string, batch: Batch | null): Uint8Array {
    if (batch === null) {
      throw new TypeError('a group without its position');
    }
    this.#pendingId = id;
    this.#pendingPages = numbersOf(batch.written);
    const firstBefore =
      batch.replaced.pages.find(({ number }) => number === 1) ??
      this.#file.readPage(1, this.#arena.allocate(this.#file.pageBytes));
    const changes = encodeBatch(batch, readUsedPages(firstBefore.bytes), this.#arena);
    return Buffer.concat([Buffer.from(this.#position.batchId + id, 'hex'), changes]);
  }

  #take(id: string, changes: Uint8Array): ApplyOutcome {
    const isOwn = id === this.#pendingId;
    if (isOwn && !this.#isStashed) {
      this.#file.confirm();
      this.#changedPages = this.#pendingPages;
      return 'confirmed';
    }
    this.rollBack();
    this.stash();
    const commit = this.#buffer.add(changes);
    if (commit === null) {
      return 'rejected';
    }
    this.#changedPages = numbersOf(commit);
    if (isOwn) {
      return 'confirmed';
    }
    return this.#pendingId === null ? 'applied' : 'undone';
  }

  /** Another program may have made a checkpoint after this process died, with a group that never got into the log. */
  #assertVerified(): void {
    if (this.#isVerified) {
      return;
    }
    const { batchId } = this.#position;
    throw new ReplicaFileError('DIVERGED', `the database has group ${batchId}, which the log does not: copy it anew`);
  }
}

/** Is it certain to count when `entry` does? */
function follows(next: Uint8Array, entry: Uint8Array): boolean {
  const id = entry.subarray(ID_BYTES, 2 * ID_BYTES);
  const isAt = (start: number): boolean => Buffer.compare(next.subarray(start, start + ID_BYTES), id) === 0;
  return isAt(0) && !isAt(ID_BYTES) && isInlineBatch(next.subarray(2 * ID_BYTES));
}

function numbersOf({ pages }: PageCommit): readonly number[] {
  return pages.map(({ number }) => number);
}

/** Undoes the newest group if it is still in the file's own log, and returns the position after that. */
function undoUnverified(file: ReplicaFile, verifiedBatchId: string): Position {
  const newest = readPosition(file.connection);
  const isVerified = newest.batchId === NO_BATCH_ID || newest.batchId === verifiedBatchId;
  const batch = isVerified ? null : file.resume();
  if (batch === null) {
    return newest;
  }
  file.undo();
  const previous = readPosition(file.connection);
  if (previous.batchId === newest.previousId) {
    return previous;
  }
  // The newest commit was itself what undid a group that had lost: that remains so.
  file.append(batch.written);
  return newest;
}

/** Runs several transactions in one of SQLite's: each fails alone, and sees what those before it did. */

export type Run = (writer: DatabaseSync) => void;

/** What a transaction threw, or null. */
export type Outcome = { readonly error: unknown } | null;

/** Throws when SQLite has rolled back everything, as it does on a full disk. */
export function runTransactions(writer: DatabaseSync, runs: readonly Run[]): readonly Outcome[] {
  const connection = Connection.of(writer);
  const [begin, release] = [connection.prepareOwn('SAVEPOINT zlayer'), connection.prepareOwn('RELEASE zlayer')];
  return runs.map((run) => {
    begin.get();
    try {
      run(writer);
      release.get();
      return null;
    } catch (error) {
      if (!writer.isTransaction) {
        throw error;
      }
      writer.exec('ROLLBACK TO zlayer; RELEASE zlayer');
      return { error };
    }
  });
}
