/**
 * The range of entries that are committed but not yet applied:
 *
 * ```text
 *   applied <= endIndex <= committedIndex
 *   | may be applied now | waits for this node's disk |
 * ```
 */
import type { LogId, LogIndex } from '../../core/ids.ts';

export interface ApplyQueueDeps {
  /**
   * A durable state must not get ahead of this node's durable log. If it stored entry 10 while the disk has the log
   * only up to 9, a crash would leave a state whose last entry is missing from the log.
   */
  readonly stateMachine: { readonly isDurable: boolean };
  readonly log: { readonly durableIndex: LogIndex };
}

export class ApplyQueue {
  /** The last applied entry. It moves backwards only when an operator replaces the state. */
  applied: LogId;
  /** The commit index. It never decreases. */
  committedIndex: LogIndex;
  /** The monotonic time at which the current `apply` call started; `null` between calls. */
  startedMs: number | null = null;
  /** True while the node serves nothing, because its state differs from the majority's or is being replaced. */
  isFenced = false;
  readonly #deps: ApplyQueueDeps;

  constructor(deps: ApplyQueueDeps, applied: LogId) {
    this.#deps = deps;
    this.applied = applied;
    this.committedIndex = applied.index;
  }

  /** The last entry that may be applied now. */
  get endIndex(): LogIndex {
    const { stateMachine, log } = this.#deps;
    return stateMachine.isDurable ? Math.min(this.committedIndex, log.durableIndex) : this.committedIndex;
  }

  /** True if committed entries may be waiting for this node's log to become durable. */
  get isHeldBack(): boolean {
    return this.#deps.stateMachine.isDurable && this.applied.index < this.committedIndex;
  }

  /** The last index that is both applied and durable in this node's log. */
  get settledIndex(): LogIndex {
    return Math.min(this.applied.index, this.#deps.log.durableIndex);
  }

  /** The applied index that reads may observe; `null` during a call of `apply`. */
  get readableIndex(): LogIndex | null {
    return this.startedMs === null ? this.applied.index : null;
  }
}
