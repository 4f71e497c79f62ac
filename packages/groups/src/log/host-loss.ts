/**
 * Turns a loss mark of the journal into loss marks of groups (see `core/role/log-loss.ts`).
 *
 * If the journal may have lost acknowledged writes, any group may have lost entries, a term, a vote or a promise, even a
 * group of which no record is left. The journal's store never loses its own hard state, so that holds an upper bound of
 * the terms and promises of all groups. Whatever a group has lost lies within the bound at the time of the loss.
 *
 * Losses are numbered. A group is *suspect* until its hard state is saved with the number of the last loss.
 */

import type { NodeId } from 'zlayer-consensus';
import type { HardState } from 'zlayer-consensus/ports';
import { withLossMark } from 'zlayer-consensus/ports';
import { COUNTER_MAX } from 'zlayer-consensus/toolkit';
import type { GroupHead, GroupId } from './group-image.ts';
import type { Journal } from './journal.ts';
import { encodeRecord, type HostRecord, type Loss } from './journal-format.ts';

/** The bound of the terms is a multiple of this. Raising it costs a second write, which few elections should pay. */
const TERM_STEP = 64;

export class HostLoss {
  readonly #journal: Journal;
  readonly #nodeId: NodeId;
  /** The hard state of the journal's store. */
  #bound: HardState;
  #last: Loss = { number: 0, term: 0, promiseMs: 0, isConfirmed: false, isCleared: true };
  /** Groups without a record that have lost nothing. A restart makes them suspect again, which is safe. */
  readonly #confirmedAbsent = new Set<GroupId>();
  #stamp = 0;

  constructor(journal: Journal, nodeId: NodeId, bound: HardState) {
    this.#journal = journal;
    this.#nodeId = nodeId;
    this.#bound = bound;
  }

  get last(): Loss {
    return this.#last;
  }

  /** At least the term of every group. */
  get termBound(): number {
    return this.#bound.term;
  }

  /** See `SharedLog.stamp`. */
  get stamp(): number {
    return this.#stamp;
  }

  replay(record: HostRecord): void {
    if (record.type === 'loss') {
      this.#last = record.loss;
    } else {
      this.#stamp = record.stamp;
    }
  }

  setStamp(stamp: number): void {
    this.#stamp = stamp;
    this.restate();
  }

  /** Moves a loss mark from the store's hard state into a record, so that the next loss can be told from this one. */
  async recover(): Promise<void> {
    const { lostUpTo } = this.#bound;
    if (lostUpTo !== null) {
      this.record(lostUpTo.isConfirmed);
      await this.#journal.sync();
      this.#setBound({ ...this.#bound, lostUpTo: null });
    }
    // A store sets no loss mark in term 0.
    this.cover({ term: 1, promiseMs: 0 });
    await this.#journal.sync();
  }

  /** Adds a loss within the current bound to the journal, which makes every group suspect. */
  record(isConfirmed: boolean): void {
    const { term, promiseMs } = this.#bound;
    const last = this.#last;
    const isAnyConfirmed = isConfirmed || (last.isConfirmed && !last.isCleared);
    this.#last = { number: last.number + 1, term, promiseMs, isConfirmed: isAnyConfirmed, isCleared: false };
    this.#confirmedAbsent.clear();
    this.restate();
  }

  /** Raises the bound if necessary. Must be called in the tick in which a group's hard state is added to the journal. */
  cover({ term, promiseMs }: Pick<HardState, 'term' | 'promiseMs'>): void {
    const bound = this.#bound;
    if (term > bound.term || promiseMs > bound.promiseMs) {
      const rounded = Math.max(term, Math.min(Math.ceil(term / TERM_STEP) * TERM_STEP, COUNTER_MAX));
      this.#setBound({
        ...bound,
        term: Math.max(bound.term, rounded),
        promiseMs: Math.max(bound.promiseMs, promiseMs),
      });
    }
  }

  /** `head` is `undefined` for a group without a record. */
  isSuspect(group: GroupId, head: GroupHead | undefined): boolean {
    return head === undefined
      ? !this.#last.isCleared && !this.#confirmedAbsent.has(group)
      : head.lossNumber < this.#last.number;
  }

  /** The hard state of a suspect group that assumes the worst: it voted, promised and appended up to the bound. */
  assumeLost(hardState: HardState): HardState {
    const { term, promiseMs, isConfirmed } = this.#last;
    const raised = term > hardState.term ? { ...hardState, term, votedFor: null } : hardState;
    const promised = { ...raised, promiseMs: Math.max(raised.promiseMs, promiseMs) };
    return withLossMark(this.assumeVoted(promised), { isConfirmed });
  }

  /** Prevents a second vote in the current term. Other replicas cannot tell whether a first one was lost. */
  assumeVoted(hardState: HardState): HardState {
    return hardState.term === 0 ? hardState : { ...hardState, votedFor: hardState.votedFor ?? this.#nodeId };
  }

  confirmAbsent(group: GroupId): void {
    this.#confirmedAbsent.add(group);
  }

  clear(): void {
    this.#last = { ...this.#last, isCleared: true };
    this.#confirmedAbsent.clear();
    this.restate();
  }

  /** Adds the last loss and the stamp to the journal. */
  restate(): void {
    if (this.#last.number > 0) {
      this.#journal.add(encodeRecord(0, { type: 'loss', loss: this.#last }));
    }
    if (this.#stamp > 0) {
      this.#journal.add(encodeRecord(0, { type: 'stamp', stamp: this.#stamp }));
    }
  }

  #setBound(bound: HardState): void {
    this.#bound = bound;
    this.#journal.setHardState(bound);
  }
}
