/** Which entries a log has, without the entries: the ends, and where each term begins. */
import type { ByteReader } from '../../codec/byte-reader.ts';
import type { ByteWriter } from '../../codec/byte-writer.ts';
import { type LogId, type LogIndex, logId, NO_LOG_ID } from '../../core/ids.ts';

const LOG_ID_BYTES = 16;

/** It grows with the number of terms, not with that of entries. */
export class LogOutline {
  #lastPurged: LogId;
  #last: LogId;
  /** The first entry of each remaining term, ascending. The very first may be purged. */
  #terms: LogId[];

  constructor(lastPurged: LogId = NO_LOG_ID, last: LogId = lastPurged, terms: readonly LogId[] = []) {
    this.#lastPurged = lastPurged;
    this.#last = last;
    this.#terms = [...terms];
  }

  get lastPurged(): LogId {
    return this.#lastPurged;
  }

  /** Equals `lastPurged` when the log is empty. */
  get last(): LogId {
    return this.#last;
  }

  get terms(): readonly LogId[] {
    return this.#terms;
  }

  copy(): LogOutline {
    return new LogOutline(this.#lastPurged, this.#last, this.#terms);
  }

  /** Adds an entry; `false` when it can't be the next one. */
  tryAdd(next: LogId): boolean {
    const { term, index } = this.#last;
    if (next.index !== index + 1 || next.term < term) {
      return false;
    }
    if (next.term !== this.#terms.at(-1)?.term) {
      this.#terms.push(next);
    }
    this.#last = next;
    return true;
  }

  /** Takes away `fromIndex` and all after it, as far as they are there. */
  truncate(fromIndex: LogIndex): void {
    if (fromIndex > this.#last.index) {
      return;
    }
    const lastIndex = Math.max(fromIndex - 1, this.#lastPurged.index);
    this.#terms = this.#terms.filter(({ index }) => index <= lastIndex);
    const { term } = this.#terms.at(-1) ?? this.#lastPurged;
    this.#last = lastIndex === this.#lastPurged.index ? this.#lastPurged : logId(term, lastIndex);
    this.#forgetPurgedTerms();
  }

  /** Takes away all up to `upTo`, which may lie beyond the end; never goes back. */
  purge(upTo: LogId): void {
    if (upTo.index <= this.#lastPurged.index) {
      return;
    }
    this.#lastPurged = upTo;
    if (upTo.index >= this.#last.index) {
      this.#last = upTo;
    }
    this.#forgetPurgedTerms();
  }

  #forgetPurgedTerms(): void {
    if (this.#last.index === this.#lastPurged.index) {
      this.#terms = [];
    }
    while ((this.#terms[1]?.index ?? Number.POSITIVE_INFINITY) <= this.#lastPurged.index + 1) {
      this.#terms.shift();
    }
  }
}

export function writeOutline(writer: ByteWriter, { lastPurged, last, terms }: LogOutline): void {
  writer.logId(lastPurged);
  writer.logId(last);
  writer.u32(terms.length);
  for (const first of terms) {
    writer.logId(first);
  }
}

export function readOutline(reader: ByteReader): LogOutline {
  const [lastPurged, last] = [reader.logId(), reader.logId()];
  const terms = Array.from({ length: reader.count(LOG_ID_BYTES) }, () => reader.logId());
  return new LogOutline(lastPurged, last, terms);
}
