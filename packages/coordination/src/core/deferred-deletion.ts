/**
 * A deletion that readers already see, but that has not been carried out for all of its keys yet.
 *
 * Deleting 100,000 keys in one step would block every node for seconds. A large deletion therefore gets its revision at
 * once, and is only recorded in the store's `Counters`. Reads hide the keys that it covers. Later steps delete those
 * keys, and add each deletion to the history under the original revision.
 *
 * A put of such a key first completes the key's deletion, so the key's history stays in order. Until the whole deletion
 * is complete, a compaction does not remove its revision, and the watchers of the remaining keys do not receive that
 * revision.
 */
import { type Head, isWithin, type KeyText, leaseOf, modRevisionOf, type Span } from './rows.ts';

export interface DeferredDeletion {
  readonly revision: number;
  /** The keys that remain to be visited. */
  readonly span: Span;
  /** For a revocation, the lease whose keys are deleted; otherwise `null`. */
  readonly lease: bigint | null;
  /**
   * The number of changes that have been written under `revision` so far. If the deletion is part of a transaction, the
   * changes of the other operations count too.
   */
  readonly changeCount: number;
}

/** Returns the deletion that has removed this version of a key. `deletions` must be ordered by revision. */
export function deletionOf(
  deletions: readonly DeferredDeletion[],
  key: KeyText,
  head: Head,
): DeferredDeletion | undefined {
  return deletions.find(({ revision, span, lease }) => {
    const wasWrittenBefore = modRevisionOf(head) < revision;
    if (!wasWrittenBefore || !isWithin(key, span)) {
      return false;
    }
    return lease === null || lease === leaseOf(head);
  });
}
