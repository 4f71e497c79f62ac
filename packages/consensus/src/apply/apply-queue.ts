/**
 * The committed entries that the state machine does not have yet, as positions in the log:
 *
 * ```text
 *   applied <= endIndex <= committedIndex
 *   | may be applied now | waits for this node's disk |
 * ```
 */
import type { LogId, LogIndex } from '../core/ids.ts';

export interface ApplyQueueParts {
  /** A state that survives a restart by itself must not get ahead of the log on this node's disk. */
  readonly stateMachine: { readonly isDurable: boolean };
  readonly log: { readonly durableIndex: LogIndex };
}

export class ApplyQueue {
  /** The last entry that the state holds. It goes back only when a wrong state is replaced. */
  applied: LogId;
  /** It never goes back. */
  committedIndex: LogIndex;
  /** When the call of `apply` that is under way began, in monotonic ms; `null` between calls. */
  startedMs: number | null = null;
  /** A majority has another state after the same entries, and this one is not replaced yet. */
  isStateWrong = false;
  readonly #parts: ApplyQueueParts;

  constructor(parts: ApplyQueueParts, applied: LogId) {
    this.#parts = parts;
    this.applied = applied;
    this.committedIndex = applied.index;
  }

  /** The last entry that may be applied now. */
  get endIndex(): LogIndex {
    const { stateMachine, log } = this.#parts;
    return stateMachine.isDurable ? Math.min(this.committedIndex, log.durableIndex) : this.committedIndex;
  }

  /** Might committed entries be waiting for news of this node's disk? */
  get isHeldBack(): boolean {
    return this.#parts.stateMachine.isDurable && this.applied.index < this.committedIndex;
  }

  /** Up to here the log is both applied and durable on this node. */
  get settledIndex(): LogIndex {
    return Math.min(this.applied.index, this.#parts.log.durableIndex);
  }

  /** How far the state may be read: 0 for a wrong one, `null` while entries are being applied, perhaps in parts. */
  get readableIndex(): LogIndex | null {
    if (this.startedMs !== null) {
      return null;
    }
    return this.isStateWrong ? 0 : this.applied.index;
  }
}
