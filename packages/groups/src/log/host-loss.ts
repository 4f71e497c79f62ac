/**
 * Handles the possible loss of writes from the journal, to which all groups of a host write. A group that may be
 * affected gets a *loss mark*, which restricts its vote (see `core/role/log-loss.ts`).
 *
 * After a loss, any group may lack entries, a term, a vote, or a promise not to vote (`promiseMs`). It may
 * even be absent from the journal.
 *
 * The journal's records are the entries of an ordinary `LogStore`. That store writes its own hard state twice, so the
 * hard state survives when entries are lost. The host therefore keeps the *bound* there: an upper limit on `term` and
 * `promiseMs` of all groups. If a group's record of term 70 is lost, the bound still says that none got past term 128.
 *
 * Losses are numbered. A group is *suspect* until its hard state is saved with the number of the last loss. An absent
 * group has no hard state. It is suspect until it is checked, or until the loss is *cleared* for all absent groups.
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

  /**
   * A number that the host raises from time to time, writes to the journal, and then reports to the other hosts. If
   * they know stamp 5 and the journal has 4, the journal was replaced by an older copy.
   */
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
   * Called at startup. The journal's store sets its own loss mark, `lostUpTo`, if it may have lost entries. This turns
   * that mark into a numbered loss, and then removes it. Otherwise every start would count the same loss again.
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
   * @param isCertain True if a completed write is known to be lost; false if a crash may just have interrupted one.
   */
  record(isCertain: boolean): void {
    const { term, promiseMs } = this.#bound;
    const last = this.#last;
    // Only the last loss is kept. If loss 1 is certain and not cleared yet, and loss 2 is merely possible, loss 2 must
    // count as certain: a group that has not been opened in between still lacks the writes of loss 1.
    const isEarlierLossCertain = last.isConfirmed && !last.isCleared;
    const isAnyLossCertain = isCertain || isEarlierLossCertain;
    this.#last = { number: last.number + 1, term, promiseMs, isConfirmed: isAnyLossCertain, isCleared: false };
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
   * True if the group has been neither marked nor checked since the last loss.
   * @param head What the journal holds about the group besides its entries; `undefined` if the group is absent.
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
    // A vote from an earlier term does not carry over. `assumeVoted` then uses up the vote of the new term.
    const raised = term > hardState.term ? { ...hardState, term, votedFor: null } : hardState;
    const promised = { ...raised, promiseMs: Math.max(raised.promiseMs, promiseMs) };
    return withLossMark(this.assumeVoted(promised), { isConfirmed });
  }

  /**
   * Returns a hard state in which the vote of the current term is used up. Replica A may have voted for B in term 5
   * and lost that record. The stored states of B and C do not reveal that vote, so A must not vote for C in term 5.
   * A vote for itself achieves that.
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
