/** The first rows of ranges that are used as queues, read ahead: to find a row costs many times as much as the next one. */
import type { Row } from './merged-rows.ts';
import type { RowKey, RowRange } from './state-key.ts';

interface Head {
  readonly range: RowRange;
  /** What the range begins with now; more may follow. */
  rows: Row[];
  /** How many are read next: more only if all of these were taken. */
  count: number;
}

/** Every change is compared with each. */
const HEADS_MAX = 8;
const AHEAD = Object.freeze({ growth: 4, rowsMax: 64, bytesMax: 64 * 1024 });

export class QueueHeads {
  #heads: readonly Head[] = [];

  /** The first of the rows of a range, if it has any. */
  first(range: RowRange, read: () => Iterable<Row>): Row[] {
    const known = this.#heads.find(
      ({ range: { from, to, isReverse } }) => from === range.from && to === range.to && isReverse === range.isReverse,
    );
    if (known !== undefined && known.rows.length > 0) {
      return known.rows.slice(0, 1);
    }
    const rows: Row[] = [];
    let sizeBytes = 0;
    for (const row of read()) {
      rows.push(row);
      sizeBytes += row[1].byteLength;
      if (rows.length >= (known?.count ?? 1) || sizeBytes >= AHEAD.bytesMax) {
        break;
      }
    }
    const head = { range, rows, count: Math.min(AHEAD.growth * rows.length, AHEAD.rowsMax) };
    this.#heads = [head, ...this.#heads.filter((other) => other !== known)].slice(0, HEADS_MAX);
    return rows.slice(0, 1);
  }

  /** To be told every change. */
  onChange(key: RowKey, isRemoval: boolean): void {
    for (const head of this.#heads) {
      const { from, to, isReverse } = head.range;
      const last = head.rows.at(-1)?.[0];
      if (isRemoval && key === head.rows[0]?.[0]) {
        head.rows.shift();
      } else if (last !== undefined && (isReverse ? last <= key && key < to : from <= key && key <= last)) {
        head.rows = [];
        head.count = 1;
      }
    }
  }
}
