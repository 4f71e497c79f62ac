/**
 * A deletion that has taken effect, but whose rows have not all been written yet.
 *
 * Deleting 100,000 keys in one step would block every node for seconds. A large deletion therefore gets its revision at
 * once and is recorded in the counters. Reads hide the keys that it covers, and later steps write their changes under
 * that revision. A put first completes the deletion of its key, so each key's history stays in order. Until all of its
 * changes are written, the revision is neither removed by a compaction nor delivered to the watchers of the remaining
 * keys.
 */
import { type Head, isWithin, type KeyText, leaseOf, type Span } from './rows.ts';

export interface DeferredDeletion {
  readonly revision: number;
  /** The keys that remain to be visited. */
  readonly span: Span;
  /** For a revocation, the lease whose keys are deleted; otherwise `null`. */
  readonly lease: bigint | null;
  /** The number of changes that the revision has so far, including those of other operations of a transaction. */
  readonly changeCount: number;
}

/** Returns the deletion that has removed this version of a key. `deletions` must be ordered by revision. */
export function deletionOf(
  deletions: readonly DeferredDeletion[],
  key: KeyText,
  head: Head,
): DeferredDeletion | undefined {
  return deletions.find(
    ({ revision, span, lease }) =>
      head[2] < revision && isWithin(key, span) && (lease === null || lease === leaseOf(head)),
  );
}
