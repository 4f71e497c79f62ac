/** What the leader knows about one peer, and what it may send to it. */
import type { LogIndex, NodeId } from '../ids.ts';
import type { Input } from '../input.ts';
import type { HeartbeatRequest } from '../message.ts';

/**
 * ```text
 *            an append was accepted             the log no longer reaches back
 *   probe ------------------------> replicate        probe ----------------> snapshot
 *     ^ <-- refused, lost, unreachable --'             ^ <-- sent or failed ----'
 * ```
 * - `probe`: the peer's position is being found; one append at a time.
 * - `replicate`: the position is known; appends are pipelined, `nextIndex` runs ahead of the answers.
 * - `snapshot`: nothing is appended until the snapshot is over.
 */
export type ProgressState = 'probe' | 'replicate' | 'snapshot';

export interface ProgressLimits {
  readonly maxInflightAppends: number;
  readonly maxInflightBytes: number;
}

export interface ProgressInit {
  readonly peer: NodeId;
  readonly epoch: number;
  readonly nextIndex: LogIndex;
  readonly nowMs: number;
  readonly limits: ProgressLimits;
}

/** Each field states its invariant. The random clusters in the tests check the progress after every step. */
export class Progress {
  readonly peer: NodeId;
  /** Unique within this leadership. Responses with another epoch, as from before a removal, are ignored. */
  readonly epoch: number;
  /** Empty unless in `replicate`. The oldest ends after `matchIndex`. */
  readonly inflights: Inflights;
  /** Starts as `probe`, and changes only through the `become` methods. */
  state: ProgressState = 'probe';
  /** Everything up to here is durable on the peer. At most the leader's last index. Never decreases. */
  matchIndex: LogIndex = 0;
  /** The heartbeat round when `matchIndex` last changed: later rejections are not stale. At most the current one. */
  matchRound = 0;
  /** The heartbeat round when the peer last accepted an append, also one it had before. At most the current one. */
  acceptedRound = 0;
  /** The first entry of the next append. After `matchIndex`, and at most one past the end of the leader's log. */
  nextIndex: LogIndex;
  /** Only in `probe`: nothing is sent until the peer answers, because a probe is under way or sending failed. */
  isPaused = false;
  /** In `probe`: the leader's heartbeat round when the append was sent; 0 when none was. At most the current one. */
  probeRound = 0;
  /** In `probe`: heartbeats don't end a pause before this time. Set after a failed snapshot. */
  retryMs: number = Number.NEGATIVE_INFINITY;
  /**
   * The first index of a pending append of unknown size, which may end earlier than planned. After `matchIndex`; `null`
   * in `snapshot`. Nothing more is sent until its end is known.
   */
  unsizedFrom: LogIndex | null = null;
  /** In `snapshot`: the leader's snapshot index when sending began. The log is not purged beyond it. */
  snapshotIndex: LogIndex = 0;
  /** When the peer last answered in this epoch; at first, when the epoch began. Never decreases. */
  contactMs: number;
  /** Messages to the peer were lost, and it was not heard since. */
  isUnreachable = false;
  /** The latest heartbeat round that it answered. Never decreases; at most the current one. */
  ackedRound = 0;
  /** How long its latest answer to a heartbeat took; at most `electionTimeoutMinMs`. */
  roundTripMs = 0;
  /** The offset of its wall clock from this leader's monotonic clock; `null` while unknown. */
  clockAheadMs: number | null = null;
  /** The peer will not vote or campaign until then: its promise, less clock drift. Never decreases. */
  promisedUntilMs: number = Number.NEGATIVE_INFINITY;
  /** The highest commit index that the peer was told and could use. At most that of the leader. */
  sentCommitIndex: LogIndex = 0;
  /** What it acknowledged last was committed without it. */
  isDeferrable = false;
  /** When the last append was sent. */
  appendedMs: number = Number.NEGATIVE_INFINITY;
  /** Until then callers may wait on the peer for the newest entries. */
  waitsUntilMs: number = Number.NEGATIVE_INFINITY;
  /** Only in `replicate`: entries wait for more, until `Leader.deferredUntilMs` at the earliest. */
  isDeferred = false;
  /** Set for a peer that is no longer a member: it gets the log up to the entry that removed it, then no more. */
  removedAt: { readonly index: LogIndex; readonly deadlineMs: number } | null = null;
  /** Set if this epoch began because the peer reported a loss mark. Sent with every heartbeat. */
  recovery: HeartbeatRequest['recovery'] = null;
  /** True if the peer's latest heartbeat response reported a loss mark. */
  isRecovering = false;

  constructor({ peer, epoch, nextIndex, nowMs, limits }: ProgressInit) {
    this.peer = peer;
    this.epoch = epoch;
    this.nextIndex = nextIndex;
    this.contactMs = nowMs;
    this.inflights = new Inflights(limits.maxInflightAppends, limits.maxInflightBytes);
  }

  becomeProbe(nextIndex: LogIndex): void {
    this.state = 'probe';
    this.sentCommitIndex = Math.min(this.sentCommitIndex, this.matchIndex);
    this.nextIndex = Math.max(nextIndex, this.matchIndex + 1);
    this.isPaused = false;
    this.probeRound = 0;
    this.unsizedFrom = null;
    this.inflights.clear();
  }

  becomeReplicate(): void {
    this.state = 'replicate';
    this.nextIndex = this.matchIndex + 1;
    this.isPaused = false;
    this.unsizedFrom = null;
    this.inflights.clear();
  }

  becomeSnapshot(snapshotIndex: LogIndex): void {
    this.state = 'snapshot';
    this.snapshotIndex = snapshotIndex;
    this.isPaused = false;
    this.unsizedFrom = null;
    this.inflights.clear();
  }

  /** The size of an unsized append is now known, so the next one need not wait for the answer. */
  onSent({ epoch, fromIndex, toIndex }: Extract<Input, { type: 'replicated' }>): void {
    if (epoch !== this.epoch || this.unsizedFrom !== fromIndex || this.state !== 'replicate') {
      return;
    }
    this.unsizedFrom = null;
    this.nextIndex = toIndex;
    this.inflights.endAt(toIndex - 1);
  }

  /** The peer holds everything up to `index`. Returns whether that is news. */
  acknowledge(index: LogIndex, round: number): boolean {
    this.acceptedRound = round;
    this.inflights.freeTo(index);
    // An earlier or duplicate answer does not tell where the unsized append ended. Sending more after it would double
    // the data in flight each time.
    if (this.unsizedFrom !== null && index >= this.unsizedFrom) {
      this.unsizedFrom = null;
      this.inflights.clear();
      this.nextIndex = Math.max(this.matchIndex, index) + 1;
    }
    if (index <= this.matchIndex) {
      return false;
    }
    this.matchIndex = index;
    this.matchRound = round;
    if (this.nextIndex <= index) {
      this.nextIndex = index + 1;
    }
    return true;
  }
}

/** Appends to one peer that are not answered yet: a window in messages and in bytes. */

interface Inflight {
  lastIndex: LogIndex;
  readonly bytes: number;
  /** The leader's heartbeat round when it was sent. */
  readonly round: number;
}

export class Inflights {
  readonly #maxCount: number;
  readonly #maxBytes: number;
  #bytes = 0;
  #queue: Inflight[] = [];

  constructor(maxCount: number, maxBytes: number) {
    this.#maxCount = maxCount;
    this.#maxBytes = maxBytes;
  }

  get count(): number {
    return this.#queue.length;
  }

  get bytes(): number {
    return this.#bytes;
  }

  /** The byte limit may be exceeded by the last message, or one larger than the limit could never be sent. */
  get isFull(): boolean {
    return this.#queue.length >= this.#maxCount || this.#bytes >= this.#maxBytes;
  }

  get oldest(): Readonly<Inflight> | null {
    return this.#queue[0] ?? null;
  }

  add(lastIndex: LogIndex, bytes: number, round: number): void {
    this.#queue.push({ lastIndex, bytes, round });
    this.#bytes += bytes;
  }

  /** The newest append ended earlier than planned. */
  endAt(lastIndex: LogIndex): void {
    const newest = this.#queue.at(-1);
    if (newest !== undefined) {
      newest.lastIndex = lastIndex;
    }
  }

  /** Everything up to `index` arrived. */
  freeTo(index: LogIndex): void {
    let done = 0;
    for (const inflight of this.#queue) {
      if (inflight.lastIndex > index) {
        break;
      }
      this.#bytes -= inflight.bytes;
      done += 1;
    }
    if (done > 0) {
      this.#queue.splice(0, done);
    }
  }

  clear(): void {
    this.#queue = [];
    this.#bytes = 0;
  }
}
