/**
 * Stretches of keys whose rows were all removed. Until that is written, each of them stands in the way of a range, and a
 * queue would pass all that it has given out whenever it looks for its head.
 */
import { mergedRows, type Row } from './merged-rows.ts';
import type { RowChange } from './sorted-changes.ts';
import type { RowKey, RowRange } from './state-key.ts';

/** No row has a key from `from` to before `to`. */
interface Run {
  readonly from: RowKey;
  readonly to: RowKey;
}

/** Every change is compared with each. The one that was used longest ago goes. */
const RUNS_MAX = 16;

export class RemovedRuns {
  #runs: readonly Run[] = [];
  #putCount = 0;

  /** As `mergedRows` of the sources of a range, without looking again at the removed rows that it began with before. */
  rows(range: RowRange, sources: (range: RowRange) => readonly Iterator<RowChange, unknown>[]): Generator<Row, void> {
    const { from, to, isReverse, isAfterFrom = false } = range;
    const known = this.#runs.find((run) =>
      isReverse ? run.to === to && run.from > from : run.from === from && run.to < to,
    );
    const rest =
      known === undefined ? range : isReverse ? { ...range, to: known.from } : { from: known.to, to, isReverse };
    const putCount = this.#putCount;
    return mergedRows(sources(rest), isReverse, (key) => {
      // The sources don't show what was put after they were made.
      if (!isAfterFrom && key !== from && putCount === this.#putCount) {
        const run = isReverse ? { from: key, to } : { from, to: key };
        this.#runs = [run, ...this.#runs.filter((other) => other !== known)].slice(0, RUNS_MAX);
      }
    });
  }

  /** To be told every row that is put into the sources, before the next range is read. */
  onPut(key: RowKey): void {
    this.#putCount += 1;
    const isBroken = ({ from, to }: Run): boolean => from <= key && key < to;
    if (this.#runs.some(isBroken)) {
      this.#runs = this.#runs.filter((run) => !isBroken(run));
    }
  }
}
