/**
 * Handles the possible loss of writes from the journal, to which all groups of a host write. A group that may be
 * affected gets a *loss mark*, which restricts its vote (see `core/role/log-loss.ts`).
 *
 * After a loss, any group may lack entries, a term, a vote or a promise to a leader not to vote for `promiseMs`. It may
 * even be absent from the journal. The journal is kept in an ordinary `LogStore`, which keeps a second copy of its own
 * hard state, so that this survives the loss. It is used to hold the *bound*: an upper limit on `term` and `promiseMs`
 * of all groups. If a group's record of term 70 is lost, the bound still says that no group got past term 128.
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

/** The group field of the records that belong to the whole host. */
const NO_GROUP = 0;

/**
 * The bound's term is raised in steps of this size. Raising the bound costs an extra write, and large steps spare most
 * elections that write.
 */
const TERM_STEP = 64;

export class HostLoss {
  readonly #journal: Journal;
  readonly #nodeId: NodeId;
  /** The bound, as it is saved in the hard state of the journal's store. */
  #bound: HardState;
  #last: Loss = { number: 0, term: 0, promiseMs: 0, isConfirmed: false, isCleared: true };
  /**
   * The groups that are absent from the journal, and that a comparison with their other replicas has shown to have lost
   * nothing. The set is kept only in memory: a restart makes these groups suspect again, which is safe.
   */
  readonly #absentWithoutLoss = new Set<GroupId>();
  #stamp = 0;

  constructor(journal: Journal, nodeId: NodeId, bound: HardState) {
    this.#journal = journal;
    this.#nodeId = nodeId;
    this.#bound = bound;
  }

  get last(): Loss {
    return this.#last;
  }

  /** A term that no group on this host has exceeded. */
  get termBound(): number {
    return this.#bound.term;
  }

  /** A counter that the catalogue records too. If the log has 4 and the catalogue 5, the log is an older copy. */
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

  /**
   * Called at startup. If the journal's store has a loss mark, records a numbered loss and then clears the store's
   * mark, so that a later loss can be detected separately.
   */
  async recover(): Promise<void> {
    const { lostUpTo } = this.#bound;
    if (lostUpTo !== null) {
      this.record(lostUpTo.isConfirmed);
      await this.#journal.sync();
      this.#setBound({ ...this.#bound, lostUpTo: null });
    }
    // The bound's term must be at least 1, because a store in term 0 never sets a loss mark.
    this.cover({ term: 1, promiseMs: 0 });
    await this.#journal.sync();
  }

  /**
   * Adds a new loss, with the current bound, to the journal. This makes every group suspect.
   * @param isConfirmed True if a completed write is known to be lost; false if a crash may just have interrupted one.
   */
  record(isConfirmed: boolean): void {
    const { term, promiseMs } = this.#bound;
    const last = this.#last;
    // The new loss replaces the last one. If loss 1 is certain and not dealt with yet, loss 2 must not hide that.
    const hasOpenConfirmedLoss = last.isConfirmed && !last.isCleared;
    const isAnyConfirmed = isConfirmed || hasOpenConfirmedLoss;
    this.#last = { number: last.number + 1, term, promiseMs, isConfirmed: isAnyConfirmed, isCleared: false };
    this.#absentWithoutLoss.clear();
    this.restate();
  }

  /**
   * Raises the bound to at least these values. Must be called in the tick in which a group's hard state is added to the
   * journal, so that both go into one batch. Otherwise a group could vote in term 70 while the stored bound is 64.
   */
  cover({ term, promiseMs }: Pick<HardState, 'term' | 'promiseMs'>): void {
    const bound = this.#bound;
    if (term > bound.term || promiseMs > bound.promiseMs) {
      const roundedUp = Math.ceil(term / TERM_STEP) * TERM_STEP;
      const nextStep = Math.min(roundedUp, COUNTER_MAX);
      this.#setBound({
        ...bound,
        term: Math.max(bound.term, term, nextStep),
        promiseMs: Math.max(bound.promiseMs, promiseMs),
      });
    }
  }

  /**
   * True if the group has not accounted for the last loss. `head` is `undefined` if the group is absent from the
   * journal.
   */
  isSuspect(group: GroupId, head: GroupHead | undefined): boolean {
    return head === undefined
      ? !this.#last.isCleared && !this.#absentWithoutLoss.has(group)
      : head.lossNumber < this.#last.number;
  }

  /**
   * Returns the hard state for a suspect group, with a loss mark. It assumes the worst: that the replica had reached
   * the bound's term, and had voted, promised and appended entries in that term.
   */
  assumeLost(hardState: HardState): HardState {
    const { term, promiseMs, isConfirmed } = this.#last;
    const raised = term > hardState.term ? { ...hardState, term, votedFor: null } : hardState;
    const promised = { ...raised, promiseMs: Math.max(raised.promiseMs, promiseMs) };
    return withLossMark(this.assumeVoted(promised), { isConfirmed });
  }

  /**
   * Returns a hard state in which the vote of the current term is used up. Replica A may have voted for B in term 5
   * and lost that record. The stored states of B and C do not reveal that vote, so A must not vote for C in term 5.
   */
  assumeVoted(hardState: HardState): HardState {
    return hardState.term === 0 ? hardState : { ...hardState, votedFor: hardState.votedFor ?? this.#nodeId };
  }

  /** Notes that a group that is absent from the journal has lost nothing. */
  confirmAbsent(group: GroupId): void {
    this.#absentWithoutLoss.add(group);
  }

  /** Ends the suspicion of all absent groups. Called once every group that belongs on this host has been checked. */
  clear(): void {
    this.#last = { ...this.#last, isCleared: true };
    this.#absentWithoutLoss.clear();
    this.restate();
  }

  /** Adds the last loss and the stamp to the journal, which makes their earlier records obsolete. */
  restate(): void {
    if (this.#last.number > 0) {
      this.#journal.add(encodeRecord(NO_GROUP, { type: 'loss', loss: this.#last }));
    }
    if (this.#stamp > 0) {
      this.#journal.add(encodeRecord(NO_GROUP, { type: 'stamp', stamp: this.#stamp }));
    }
  }

  #setBound(bound: HardState): void {
    this.#bound = bound;
    this.#journal.setHardState(bound);
  }
}
