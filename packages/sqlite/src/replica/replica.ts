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
import { readUsedPages } from '../database-file.ts';
import { ReplicaFileError } from '../errors.ts';
import { encodeGroup } from '../group/group-bytes.ts';
import { isWholeGroup, readPart, splitGroup } from '../group/stored-group.ts';
import type { Group } from '../read-group.ts';
import type { ReplicaFile } from '../replica-file.ts';
import { ReusedBytes } from '../reused-bytes.ts';
import { Connection, connectionWithin } from '../sql/connection.ts';
import type { PageCommit } from '../wal/wal-format.ts';
import { JoinedGroups } from './joined-groups.ts';
import { movePosition, type NextPosition, NO_GROUP_ID, type Position, readPosition } from './position.ts';
import { type Outcome, type Run, runTransactions } from './run-transactions.ts';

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
  readonly turnMs?: number;
}

/** A group that has only its position yet. */
export interface EmptyGroup {
  readonly next: NextPosition;
  readonly groupId: string;
  /** Pages that SQLite uses, of `pageCount` that the file has. */
  readonly usedPages: number;
  readonly pageCount: number;
  /** Sees what is settled. */
  readonly connection: Connection;
}

/** Pages of a group, in which the position is that of `groupId`. */
export interface AddedPages extends PageCommit {
  readonly groupId: string;
}

export type AddPages = (group: EmptyGroup) => AddedPages;

/**
 * What an entry did here:
 * - `kept`: it is the group that this node has run, and it counts now;
 * - `applied`: it is another node's group;
 * - `undone`: the same, and a group of this node lost to it, which has to run again;
 * - `refused`: another group came first, here as on all nodes;
 * - `known`: it is the newest group that the file has;
 * - `ahead`: it is a part of a group that comes later.
 */
export type Applied = 'kept' | 'applied' | 'undone' | 'refused' | 'known' | 'ahead';

export class Replica {
  readonly #file: ReplicaFile;
  readonly #joined: JoinedGroups;
  /** Holds the pages of the pending group. */
  readonly #memory = new ReusedBytes();
  #position: Position;
  #changedPages: readonly number[] = [];
  #enforcesForeignKeys = true;
  #pendingId: string | null = null;
  #pendingPages: readonly number[] = [];
  /** Is the pending group not in the file at the moment? */
  #isAside = false;
  #isSure: boolean;

  private constructor(file: ReplicaFile, position: Position, isSure: boolean) {
    this.#file = file;
    this.#joined = new JoinedGroups(file);
    this.#position = position;
    this.#isSure = isSure;
  }

  /** For a file whose newest group is in the log, because it came from there. */
  static open(file: ReplicaFile, isSure: boolean = true): Replica {
    return new Replica(file, readPosition(file.connection), isSure);
  }

  /**
   * For a file that a process left, in whatever way. Its newest group may not be in the log, unless it is `sureGroupId`: it
   * is undone if possible, and the log is to be applied again from `position` on.
   */
  static recover(file: ReplicaFile, sureGroupId: string = NO_GROUP_ID): Replica {
    const position = undoUnsure(file, sureGroupId);
    return new Replica(file, position, position.groupId === sureGroupId);
  }

  /** Of the newest group that counts. */
  get position(): Position {
    return this.#position;
  }

  /** Is the log known to hold the newest group? After a crash it is not, until that has been applied again. */
  get isSure(): boolean {
    return this.#isSure;
  }

  /** Are there groups that count, and that the file gets only with `flush`? */
  get isAheadOfFile(): boolean {
    return !this.#joined.isEmpty;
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
      return { outcomes, entry: this.commit(writer, appliedBefore, options.turnMs) };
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
  commit(writer: DatabaseSync, appliedBefore: Uint8Array, turnMs: number = 0): Uint8Array {
    // Otherwise the position would be a commit of its own, of which the log never hears.
    connectionWithin(Connection.of(writer));
    const id = movePosition(writer, { previousId: this.#position.groupId, appliedBefore, turnMs });
    this.#memory.reuse();
    const entry = this.#propose(id, this.#file.commit(this.#memory));
    this.#enforceForeignKeys(true);
    return entry;
  }

  /** As `execute` without transactions, for a group that has pages which SQLite did not write. */
  executeWithPages(addPages: AddPages, appliedBefore: Uint8Array, turnMs: number): Executed {
    this.flush();
    const next = { previousId: this.#position.groupId, appliedBefore, turnMs };
    const { result: groupId } = this.#file.write((writer) => movePosition(writer, next));
    try {
      const usedPages = readUsedPages(this.#file.readPage(1).bytes);
      const { pageCount, connection } = this.#file;
      const added = addPages({ next, groupId, usedPages, pageCount, connection });
      return { outcomes: [null], entry: this.#propose(added.groupId, this.#file.extend(added)) };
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
    this.#isAside = false;
  }

  /**
   * Gives the file the state of the log, at once: a pending group is taken out, and comes back when the log has decided for
   * it.
   */
  setAside(): void {
    if (this.#pendingId === null) {
      return;
    }
    this.#file.undo();
    this.#isAside = true;
  }

  /** What to append to the log for the pending group if its entry is too large: the last one counts, after all others. */
  split(entry: Uint8Array): readonly Uint8Array[] {
    this.setAside();
    const { parts, place } = splitGroup(entry.subarray(2 * ID_BYTES), this.#file);
    const partIds = Buffer.from(this.#position.groupId + NO_GROUP_ID, 'hex');
    return [
      ...parts.map((part) => Buffer.concat([partIds, part])),
      Buffer.concat([entry.subarray(0, 2 * ID_BYTES), place]),
    ];
  }

  /**
   * To be called with each entry, in the order of the log. Whoever names the `next` one applies that at once, and does not
   * look at the file before: it may get both together. With `mayWait`, which is for a group whose `turnMs` is 0, the file
   * may get another node's group only with `flush`.
   */
  apply(entry: Uint8Array, next: Uint8Array | null = null, mayWait: boolean = false): Applied {
    try {
      return this.#apply(entry, mayWait || (next !== null && follows(next, entry)));
    } catch (error) {
      this.flush();
      throw error;
    }
  }

  /** Gives the file all groups that count. */
  flush(): void {
    this.#joined.append();
  }

  #apply(entry: Uint8Array, mayWait: boolean): Applied {
    const ids = Buffer.from(entry.subarray(0, 2 * ID_BYTES)).toString('hex');
    const [before, id] = [ids.slice(0, 2 * ID_BYTES), ids.slice(2 * ID_BYTES)];
    if (id === this.#position.groupId) {
      this.#isSure = true;
      return 'known';
    }
    const part = readPart(entry.subarray(2 * ID_BYTES), this.#joined);
    if (before !== this.#position.groupId) {
      if (before === this.#position.previousId && isWholeGroup(entry.subarray(2 * ID_BYTES))) {
        this.#assertSure();
      }
      return 'refused';
    }
    // Otherwise this node alone would take a group that it has put on top of one which no other node has.
    this.#assertSure();
    if (part !== null) {
      this.rollBack();
      this.setAside();
      this.flush();
      this.#file.append(part);
      return 'ahead';
    }
    const applied = this.#take(id, entry.subarray(2 * ID_BYTES));
    if (applied === 'refused') {
      if (id !== this.#pendingId) {
        return 'refused';
      }
      this.undo();
      return 'undone';
    }
    this.#pendingId = null;
    this.#isAside = false;
    if (applied === 'applied' && mayWait) {
      this.#position = { groupId: id, previousId: before, appliedBefore: null, turnMs: 0 };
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

  #propose(id: string, group: Group | null): Uint8Array {
    if (group === null) {
      throw new TypeError('a group without its position');
    }
    this.#pendingId = id;
    this.#pendingPages = numbersOf(group.written);
    const firstBefore =
      group.replaced.pages.find(({ number }) => number === 1) ??
      this.#file.readPage(1, this.#memory.take(this.#file.pageBytes));
    const changes = encodeGroup(group, readUsedPages(firstBefore.bytes), this.#memory);
    return Buffer.concat([Buffer.from(this.#position.groupId + id, 'hex'), changes]);
  }

  #take(id: string, changes: Uint8Array): Applied {
    const isOwn = id === this.#pendingId;
    if (isOwn && !this.#isAside) {
      this.#file.keep();
      this.#changedPages = this.#pendingPages;
      return 'kept';
    }
    this.rollBack();
    this.setAside();
    const commit = this.#joined.add(changes);
    if (commit === null) {
      return 'refused';
    }
    this.#changedPages = numbersOf(commit);
    if (isOwn) {
      return 'kept';
    }
    return this.#pendingId === null ? 'applied' : 'undone';
  }

  /** Another program may have made a checkpoint after this process died, with a group that never got into the log. */
  #assertSure(): void {
    if (this.#isSure) {
      return;
    }
    const { groupId } = this.#position;
    throw new ReplicaFileError('DIVERGED', `the database has group ${groupId}, which the log does not: copy it anew`);
  }
}

/** Is it certain to count when `entry` does? */
function follows(next: Uint8Array, entry: Uint8Array): boolean {
  const id = entry.subarray(ID_BYTES, 2 * ID_BYTES);
  const isAt = (start: number): boolean => Buffer.compare(next.subarray(start, start + ID_BYTES), id) === 0;
  return isAt(0) && !isAt(ID_BYTES) && isWholeGroup(next.subarray(2 * ID_BYTES));
}

function numbersOf({ pages }: PageCommit): readonly number[] {
  return pages.map(({ number }) => number);
}

/** Undoes the newest group if it is still in the file's own log, and returns the position after that. */
function undoUnsure(file: ReplicaFile, sureGroupId: string): Position {
  const newest = readPosition(file.connection);
  const isSure = newest.groupId === NO_GROUP_ID || newest.groupId === sureGroupId;
  const group = isSure ? null : file.resume();
  if (group === null) {
    return newest;
  }
  file.undo();
  const previous = readPosition(file.connection);
  if (previous.groupId === newest.previousId) {
    return previous;
  }
  // The newest commit was itself what undid a group that had lost: that remains so.
  file.append(group.written);
  return newest;
}
