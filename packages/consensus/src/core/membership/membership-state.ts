/** Tracks the committed membership and the uncommitted memberships in the log. */
import { frozen } from '../frozen.ts';
import type { LogIndex, NodeId } from '../ids.ts';
import { isVoter, isVotingStore, type StoredMembership } from './membership.ts';

/**
 * A membership takes effect as soon as it is appended (§6), and is rolled back if its entry is truncated:
 *
 * ```text
 *   committed <= uncommitted[0] < ... < uncommitted[n]      effective = the newest
 * ```
 *
 * Memberships are frozen on entry, because metrics, events, results and errors expose them to the application.
 */
export class MembershipState {
  #committed: StoredMembership;
  #uncommitted: StoredMembership[] = [];

  /** `uncommitted` must be in ascending order of index. */
  constructor(committed: StoredMembership, uncommitted: readonly StoredMembership[]) {
    this.#committed = frozen(committed);
    for (const stored of uncommitted) {
      this.append(stored);
    }
  }

  get committed(): StoredMembership {
    return this.#committed;
  }

  /** The latest membership, whether committed or not. All quorum decisions use it (§6). */
  get effective(): StoredMembership {
    // Fast path: every application call reads this, and there is usually no uncommitted membership.
    if (this.#uncommitted.length === 0) {
      return this.#committed;
    }
    return this.#uncommitted.at(-1) ?? this.#committed;
  }

  /**
   * True if this store is a voter in the committed membership or any later one. A removal counts only once committed.
   * After a restart the commit index may be old, so any of them may be the last one that the cluster has committed.
   */
  isVoter(id: NodeId, instanceId: string): boolean {
    return [this.#committed, ...this.#uncommitted].some(({ membership }) => isVotingStore(membership, id, instanceId));
  }

  /** Like `isVoter`, but ignores the instance ID. */
  hasVoter(id: NodeId): boolean {
    return [this.#committed, ...this.#uncommitted].some(({ membership }) => isVoter(membership, id));
  }

  /** Records the membership of an appended entry. Throws a `RangeError` unless it is newer than the effective one. */
  append(stored: StoredMembership): void {
    const { index } = this.effective.logId;
    if (stored.logId.index <= index) {
      throw new RangeError(`membership at index ${stored.logId.index} does not follow the one at ${index}`);
    }
    this.#uncommitted.push(frozen(stored));
  }

  /**
   * Removes the memberships from `index` on. Returns true if the effective membership changed.
   * @throws RangeError if this would remove the committed membership
   */
  truncateFrom(index: LogIndex): boolean {
    if (index <= this.#committed.logId.index) {
      throw new RangeError(
        `cannot truncate from ${index}: a membership is committed at ${this.#committed.logId.index}`,
      );
    }
    const before = this.#uncommitted.length;
    this.#uncommitted = this.#uncommitted.filter((stored) => stored.logId.index < index);
    return this.#uncommitted.length !== before;
  }

  /** Commits the memberships up to `index`. Returns true if the committed membership changed. */
  commitTo(index: LogIndex): boolean {
    let changed = false;
    let next = this.#uncommitted[0];
    while (next !== undefined && next.logId.index <= index) {
      this.#committed = next;
      this.#uncommitted.shift();
      changed = true;
      next = this.#uncommitted[0];
    }
    return changed;
  }

  /** Replaces the committed membership with a snapshot's. Later memberships in the log stay in effect. */
  replaceCommitted(stored: StoredMembership): void {
    this.#committed = frozen(stored);
  }

  /** Replaces all memberships with a snapshot's. Use it only if the whole log is discarded. */
  resetTo(stored: StoredMembership): void {
    this.#committed = frozen(stored);
    this.#uncommitted = [];
  }
}
