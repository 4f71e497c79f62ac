/** Collects the effects of one batch of inputs. The writes come first, coalesced; the other effects follow in order. */
import type { Effect, OutgoingMessage } from './effect.ts';
import { type Entry, lastIndexOf } from './entry.ts';
import type { HardState } from './hard-state.ts';
import type { LogIndex, NodeId } from './ids.ts';
import type { Message, SnapshotMeta } from './message.ts';

export class Outbox {
  /** True once this step has rejected a batch of requests for its size. */
  isLogFull = false;
  readonly #durable: DurableLog;
  #effects: Effect[] = [];
  #writes: Effect[] = [];
  #seq = 0;
  #dirty = false;
  #hardState: HardState | null = null;
  /** The sequence number of the write that contains the current hard state. */
  #hardStateSeq = 0;
  #truncateFrom: LogIndex | null = null;
  #entries: Entry[] = [];
  #afterDurable: OutgoingMessage[] = [];
  /** The last index of the log after all collected writes. */
  #lastIndex: LogIndex;

  constructor(durable: DurableLog, lastIndex: LogIndex) {
    this.#durable = durable;
    this.#lastIndex = lastIndex;
  }

  add(effect: Effect): void {
    this.#effects.push(effect);
  }

  /** Sends a message immediately, unless it has to wait for the current hard state to become durable (figure 2). */
  send(to: NodeId, message: Message, replyId = 0): void {
    if (this.#hardStateSeq > this.#durable.completedSeq) {
      this.sendWhenDurable(to, message, replyId);
    } else {
      this.#effects.push({ type: 'send', to, message, replyId });
    }
  }

  /** Sends a message after the collected write and all earlier writes are durable. */
  sendWhenDurable(to: NodeId, message: Message, replyId = 0): void {
    this.#dirty = true;
    this.#afterDurable.push({ to, message, replyId });
  }

  saveHardState(hardState: HardState): void {
    this.#hardState = hardState;
    this.#hardStateSeq = this.writeSeq();
  }

  truncate(fromIndex: LogIndex): void {
    this.#dirty = true;
    this.#entries = this.#entries.filter((entry) => entry.logId.index < fromIndex);
    this.#truncateFrom = this.#truncateFrom === null ? fromIndex : Math.min(this.#truncateFrom, fromIndex);
    this.#lastIndex = Math.min(this.#lastIndex, fromIndex - 1);
    this.#durable.truncate(fromIndex);
  }

  append(entries: readonly Entry[]): void {
    this.#dirty = true;
    for (const entry of entries) {
      this.#entries.push(entry);
      this.#lastIndex = lastIndexOf(entry);
    }
  }

  /** Returns the sequence number of the collected write, and ensures that the write is issued even if it is empty. */
  writeSeq(): number {
    this.#dirty = true;
    return this.#seq + 1;
  }

  /** Queues a snapshot installation after the collected write. Returns the installation's sequence number. */
  installSnapshot(meta: SnapshotMeta, discardLog: boolean, reply: OutgoingMessage, lastIndex: LogIndex): number {
    this.#closeWrite();
    this.#seq += 1;
    this.#lastIndex = lastIndex;
    this.#durable.issue(this.#seq, discardLog ? 1 : null, lastIndex);
    this.#writes.push({ type: 'install-snapshot', seq: this.#seq, meta, discardLog, afterDurable: [reply] });
    return this.#seq;
  }

  /** Returns the collected effects and empties the outbox. */
  take(): Effect[] {
    this.#closeWrite();
    let effects = this.#effects;
    if (this.#writes.length > 0) {
      for (const effect of effects) {
        this.#writes.push(effect);
      }
      effects = this.#writes;
      this.#writes = [];
    }
    this.#effects = [];
    this.isLogFull = false;
    return effects;
  }

  #closeWrite(): void {
    if (!this.#dirty) {
      return;
    }
    this.#seq += 1;
    this.#durable.issue(this.#seq, this.#truncateFrom, this.#lastIndex);
    this.#writes.push({
      type: 'persist',
      seq: this.#seq,
      hardState: this.#hardState,
      truncateFrom: this.#truncateFrom,
      entries: this.#entries,
      afterDurable: this.#afterDurable,
    });
    this.#dirty = false;
    this.#hardState = null;
    this.#truncateFrom = null;
    this.#entries = [];
    this.#afterDurable = [];
  }
}

interface Write {
  readonly seq: number;
  /** The lowest index that the write removes or replaces; `Infinity` if it only appends. */
  readonly truncateFrom: LogIndex;
  /** The last index of the log on disk after the write completes. */
  readonly lastIndex: LogIndex;
}

/**
 * Tracks pending writes to compute how much of the current log is durable.
 *
 * A completed write may already be outdated, because a later write that is in flight or still in the outbox can replace
 * its entries. The durable index is therefore the end of the completed writes, capped below the lowest index that a
 * later write replaces.
 */
export class DurableLog {
  #diskLastIndex: LogIndex;
  #completedSeq = 0;
  /** The lowest index that the write in the outbox removes or replaces. */
  #collectedFrom: LogIndex = Number.POSITIVE_INFINITY;
  readonly #pending: Write[] = [];

  constructor(lastIndex: LogIndex) {
    this.#diskLastIndex = lastIndex;
  }

  get completedSeq(): number {
    return this.#completedSeq;
  }

  /** Records that the write in the outbox removes `fromIndex` and all later entries. */
  truncate(fromIndex: LogIndex): void {
    this.#collectedFrom = Math.min(this.#collectedFrom, fromIndex);
  }

  issue(seq: number, truncateFrom: LogIndex | null, lastIndex: LogIndex): void {
    this.#collectedFrom = Number.POSITIVE_INFINITY;
    this.#pending.push({ seq, truncateFrom: truncateFrom ?? Number.POSITIVE_INFINITY, lastIndex });
  }

  /** Records that all writes up to `seq` are durable. */
  complete(seq: number): void {
    let write = this.#pending[0];
    while (write !== undefined && write.seq <= seq) {
      this.#diskLastIndex = write.lastIndex;
      this.#pending.shift();
      write = this.#pending[0];
    }
    if (seq > this.#completedSeq) {
      this.#completedSeq = seq;
    }
  }

  /** Returns the highest index that is durable and that no pending write replaces. */
  index(): LogIndex {
    let index = Math.min(this.#diskLastIndex, this.#collectedFrom - 1);
    for (const write of this.#pending) {
      if (write.truncateFrom <= index) {
        index = write.truncateFrom - 1;
      }
    }
    return index;
  }
}
