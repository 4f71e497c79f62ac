/** Collects the effects of one batch: a single persist for all that must be durable, then the rest in order. */
import type { Effect, OutgoingMessage } from './effect.ts';
import { type Entry, joinEntries } from './entry.ts';
import type { HardState } from './hard-state.ts';
import type { LogIndex, NodeId } from './ids.ts';
import type { Message, SnapshotMeta } from './message.ts';

export class Outbox {
  readonly #durable: DurableLog;
  #effects: Effect[] = [];
  #writes: Effect[] = [];
  #seq = 0;
  #dirty = false;
  #hardState: HardState | null = null;
  /** The write that holds the current hard state. */
  #hardStateSeq = 0;
  #truncateFrom: LogIndex | null = null;
  /** Kept as received, since an unchanged array need not be encoded again. */
  #entries: (readonly Entry[])[] = [];
  #afterDurable: OutgoingMessage[] = [];
  /** The log's last index after everything collected so far. */
  #lastIndex: LogIndex;

  constructor(durable: DurableLog, lastIndex: LogIndex) {
    this.#durable = durable;
    this.#lastIndex = lastIndex;
  }

  add(effect: Effect): void {
    this.#effects.push(effect);
  }

  /** Sends at once, unless the current term is not yet durable (figure 2). */
  send(to: NodeId, message: Message, replyId = 0): void {
    if (this.#hardStateSeq > this.#durable.completedSeq) {
      this.sendWhenDurable(to, message, replyId);
    } else {
      this.#effects.push({ type: 'send', to, message, replyId });
    }
  }

  /** The message leaves once everything collected so far, and all earlier writes, are durable. */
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
    this.#entries = [this.#entries.flat().filter((entry) => entry.logId.index < fromIndex)];
    this.#truncateFrom = this.#truncateFrom === null ? fromIndex : Math.min(this.#truncateFrom, fromIndex);
    this.#lastIndex = Math.min(this.#lastIndex, fromIndex - 1);
    this.#durable.truncate(fromIndex);
  }

  append(entries: readonly Entry[]): void {
    this.#dirty = true;
    this.#entries.push(entries);
    this.#lastIndex = entries.at(-1)?.logId.index ?? this.#lastIndex;
  }

  /** The number of the write that will hold what was collected so far; there will be one. */
  writeSeq(): number {
    this.#dirty = true;
    return this.#seq + 1;
  }

  /** Orders the installation behind what was collected so far. Returns its number. */
  installSnapshot(meta: SnapshotMeta, discardLog: boolean, reply: OutgoingMessage, lastIndex: LogIndex): number {
    this.#closeWrite();
    this.#seq += 1;
    this.#lastIndex = lastIndex;
    this.#durable.issue(this.#seq, discardLog ? 1 : null, lastIndex);
    this.#writes.push({ type: 'install-snapshot', seq: this.#seq, meta, discardLog, afterDurable: [reply] });
    return this.#seq;
  }

  /** Hands out everything and starts anew. */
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
      entries: joinEntries(this.#entries),
      afterDurable: this.#afterDurable,
    });
    this.#dirty = false;
    this.#hardState = null;
    this.#truncateFrom = null;
    this.#entries = [];
    this.#afterDurable = [];
  }
}

/** Follows writes under way, so that the core knows how much of its current log is on disk. */

interface Write {
  readonly seq: number;
  /** Lowest index that the write removes or replaces; `Infinity` when it only appends. */
  readonly truncateFrom: LogIndex;
  /** The last index of the log on disk once the write is done. */
  readonly lastIndex: LogIndex;
}

/**
 * A finished write may be outdated: a later one, still under way or being collected, may replace its entries. So
 * durable is what the finished writes left, cut at the lowest index that a later write replaces.
 */
export class DurableLog {
  #diskLastIndex: LogIndex;
  #completedSeq = 0;
  /** Lowest index that the write being collected removes or replaces. */
  #collectedFrom: LogIndex = Number.POSITIVE_INFINITY;
  readonly #pending: Write[] = [];

  constructor(lastIndex: LogIndex) {
    this.#diskLastIndex = lastIndex;
  }

  get completedSeq(): number {
    return this.#completedSeq;
  }

  /** The write being collected removes this entry and all after it. */
  truncate(fromIndex: LogIndex): void {
    this.#collectedFrom = Math.min(this.#collectedFrom, fromIndex);
  }

  issue(seq: number, truncateFrom: LogIndex | null, lastIndex: LogIndex): void {
    this.#collectedFrom = Number.POSITIVE_INFINITY;
    this.#pending.push({ seq, truncateFrom: truncateFrom ?? Number.POSITIVE_INFINITY, lastIndex });
  }

  /** All writes up to `seq` are done. */
  complete(seq: number): void {
    for (let write = this.#pending[0]; write !== undefined && write.seq <= seq; write = this.#pending[0]) {
      this.#diskLastIndex = write.lastIndex;
      this.#pending.shift();
    }
    if (seq > this.#completedSeq) {
      this.#completedSeq = seq;
    }
  }

  /** Everything up to here is on disk and will stay. */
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
