/**
 * Follows batches of requests from their submission to their outcome. The outcome is read from the log that this node
 * applies, whether it leads or not, much as etcd matches entries by request ID:
 *
 * - An entry with the batch's tag is applied: the batch was committed, and its callers get the results.
 * - An entry of a later term is applied first: the batch is certainly lost. A batch can be appended only in the term
 *   for which it was created, and terms never decrease along the log.
 * - A snapshot replaces entries that may include the batch: the outcome is unknown.
 */

import type { ConsensusError } from '../../base/errors.ts';
import { type BatchTag, tagOf } from '../../codec/batch.ts';
import type { Effect } from '../../core/effect.ts';
import { type Entry, lastIndexOf } from '../../core/entry.ts';
import type { LogId, LogIndex, NodeId, Term } from '../../core/ids.ts';
import type { Input } from '../../core/input.ts';
import type { BatchReceiver } from '../apply/applier.ts';
import { rejectionError } from './rejection-error.ts';

/** A batch of this node's proposals, or one that a follower has forwarded to this leader. */
export abstract class Batch {
  /** Identifies the batch. It is part of the payload, so this node recognizes the batch in the log. */
  readonly tag: BatchTag;
  /** The only term in which the batch may be appended. */
  readonly term: Term;
  /** The tag and the `count` requests, in the format of `codec/batch.ts`. */
  readonly payload: Uint8Array;
  readonly count: number;
  /** The requests as the leader decoded them when it checked them. The applier may use them once. */
  decoded: unknown[] | null = null;
  /** The index of the first request, once it is known. */
  firstIndex: LogIndex | null = null;
  /** True while a response of the leader is outstanding, which may bring `firstIndex` or the results. */
  isForwarding = false;
  /** True once the applier has reached the batch. */
  isCommitted = false;
  /**
   * The last index of the latest snapshot that this node installed in place of entries that may include the batch; 0 if
   * there is none.
   */
  skippedIndex: LogIndex = 0;

  constructor(tag: BatchTag, term: Term, payload: Uint8Array, count: number) {
    this.tag = tag;
    this.term = term;
    this.payload = payload;
    this.count = count;
  }

  /** False once no caller waits for the batch any longer. */
  abstract get isAwaited(): boolean;
  /** False if no caller needs the state machine's responses, so that the applier need not copy them. */
  abstract get needsResponses(): boolean;
  abstract onAppended(first: LogId): void;
  /** Called for each request in order, once it is applied. `position` is its place in the batch, from 0. */
  abstract onResult(position: number, logId: LogId, response: unknown, nowMs: number): void;
  /** Called if the batch will never be applied. `error` is `null` if it was lost in a leader change. */
  abstract onNotApplied(error: ConsensusError | null): void;
  /** Called if this node will not learn whether the batch is applied. */
  abstract onUnknown(reason: string): void;
}

export class BatchTracker {
  readonly #nodeId: NodeId;
  /** The tracked batches in the order of submission, which is nearly always the order of the log. */
  #batches: Batch[] = [];
  /** The batches that the core is processing. It emits one `proposed` effect for each, in order. */
  readonly #proposed: Batch[] = [];
  /** The last index of the last entry that the applier has begun. */
  #begunIndex: LogIndex;
  #applied: LogId;

  constructor(nodeId: NodeId, applied: LogId) {
    this.#nodeId = nodeId;
    this.#begunIndex = applied.index;
    this.#applied = applied;
  }

  /** Tracks a batch that is being sent to the leader. */
  add(batch: Batch): void {
    this.#batches.push(batch);
  }

  /** Tracks a batch that this leader appends, and returns the input for the core. */
  propose(batch: Batch): Input {
    this.#batches.push(batch);
    this.#proposed.push(batch);
    return { type: 'propose', payload: batch.payload, count: batch.count };
  }

  /** True until the outcome of the batch is known. */
  has(batch: Batch): boolean {
    return this.#batches.includes(batch);
  }

  /** Returns the newest of the tracked batches that match. */
  findLast(matches: (batch: Batch) => boolean): Batch | undefined {
    return this.#batches.findLast(matches);
  }

  /** Stops tracking a batch. Returns false if its outcome was already known. */
  remove(batch: Batch): boolean {
    const position = this.#batches.indexOf(batch);
    if (position === 0) {
      this.#batches.shift();
    } else if (position > 0) {
      this.#batches.splice(position, 1);
    }
    return position !== -1;
  }

  onProposed({ firstLogId, rejection }: Extract<Effect, { type: 'proposed' }>): void {
    const batch = this.#proposed.shift();
    if (batch === undefined) {
      return;
    }
    if (rejection === null) {
      batch.firstIndex = firstLogId.index;
      batch.onAppended(firstLogId);
    } else {
      this.remove(batch);
      batch.onNotApplied(rejectionError(rejection, this.#nodeId));
    }
  }

  /**
   * Called before each entry is applied. If the entry is a tracked batch, returns the receiver of its results. If this
   * node's state differs from the majority's (`isFenced`), its results may be wrong, so callers get an unknown outcome.
   */
  claim(entry: Entry, isFenced: boolean = false): BatchReceiver | null {
    this.#begunIndex = lastIndexOf(entry);
    if (entry.kind !== 'normal' || this.#batches.length === 0) {
      return null;
    }
    const tag = tagOf(entry.payload);
    const batch = this.#batches.find((each) => each.term === entry.logId.term && isSameTag(each.tag, tag));
    if (batch === undefined) {
      return null;
    }
    const { decoded, needsResponses } = batch;
    batch.decoded = null;
    batch.isCommitted = true;
    if (batch.firstIndex === null) {
      batch.firstIndex = entry.logId.index;
      batch.onAppended(entry.logId);
    }
    if (isFenced) {
      this.remove(batch);
      batch.onUnknown("this node's state differs from the majority's, so it does not know the result");
      return null;
    }
    const onResult: BatchReceiver['onResult'] = (position, logId, response, nowMs) => {
      batch.onResult(position, logId, response, nowMs);
      if (position === batch.count - 1) {
        this.remove(batch);
      }
    };
    return { decoded, needsResponses, onResult };
  }

  /**
   * Called when the applier has delivered the results up to `applied`, or has continued from a snapshot that ends at
   * `applied`.
   */
  onApplied(applied: LogId): void {
    const isFromSnapshot = applied.index > this.#begunIndex;
    const isNewTerm = applied.term !== this.#applied.term;
    this.#applied = applied;
    if (!isFromSnapshot && !isNewTerm) {
      return;
    }
    this.#begunIndex = Math.max(this.#begunIndex, applied.index);
    for (const batch of [...this.#batches]) {
      if (isFromSnapshot && batch.term <= applied.term) {
        batch.skippedIndex = applied.index;
      }
      this.review(batch);
    }
  }

  /** Ends the batch if it is lost or a snapshot may contain it. Call after `isForwarding` or `firstIndex` changes. */
  review(batch: Batch): void {
    // A snapshot up to index 100 cannot contain a batch at 101, but may contain one whose index is unknown.
    const lowestPossibleIndex = batch.firstIndex ?? 1;
    const mayBeInSnapshot = lowestPossibleIndex <= batch.skippedIndex;
    const isLost = batch.term < this.#applied.term && !batch.isCommitted;
    // If a snapshot may contain the batch, an outstanding response of the leader can still bring its outcome.
    const hasEnded = mayBeInSnapshot ? !batch.isForwarding : isLost;
    if (!hasEnded) {
      return;
    }
    const wasTracked = this.remove(batch);
    if (!wasTracked) {
      return;
    }
    if (mayBeInSnapshot) {
      batch.onUnknown("a snapshot replaced this node's state before it applied the request");
    } else {
      batch.onNotApplied(null);
    }
  }

  /** Releases the batches whose callers have all timed out or aborted. */
  prune(): void {
    this.#batches = this.#batches.filter((batch) => batch.isAwaited);
  }
}

function isSameTag(a: BatchTag, b: BatchTag): boolean {
  return a.sequence === b.sequence && a.startId === b.startId && a.nodeId === b.nodeId;
}
