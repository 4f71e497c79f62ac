/**
 * Reads that can pause, so that a large read does not block the event loop. Such a read is a generator that counts its
 * work in a `Cursor`. With a cursor that has no limit, the same generator runs without pausing.
 */

import { ResultBudget } from './result-budget.ts';
import { type Head, type KeyText, nextKey, type Span } from './rows.ts';
import type { StateReader } from './state.ts';

/**
 * A read that can pause. Each `yield` ends a step, and receives the state for the next one. No table iterator may be
 * open across a `yield`.
 */
export type Steps<T> = Generator<undefined, T, StateReader>;

interface ScanEnd {
  readonly isComplete: boolean;
  /** The key at which the last step of the scan began. */
  readonly resumedAt: KeyText;
}

/** The state of the current step, and the work that was done in it. */
export class Cursor {
  state: StateReader;
  /** The oldest revision that is being read. */
  revision: number;
  readonly results: ResultBudget;
  readonly #rowsPerStep: number;
  #rowCount = 0;

  constructor(
    state: StateReader,
    rowsPerStep: number = Number.POSITIVE_INFINITY,
    results: ResultBudget = new ResultBudget(Number.POSITIVE_INFINITY),
  ) {
    this.results = results;
    this.state = state;
    this.revision = state.revision;
    this.#rowsPerStep = rowsPerStep;
  }

  /** The work that was done in this step. */
  get rowCount(): number {
    return this.#rowCount;
  }

  /** Records work that costs as much as reading this many rows. Returns true if the step is over. */
  spend(rows: number): boolean {
    this.#rowCount += rows;
    return this.#rowCount > this.#rowsPerStep;
  }

  /**
   * Ends the current step, and continues with the state of the next step.
   * @throws RevisionCompactedError if `revision` was compacted meanwhile
   */
  *pause(): Steps<void> {
    this.state = yield;
    this.#rowCount = 0;
    this.state.checkRevision(this.revision);
  }

  /** Passes the keys of a span to `accept` in order. It stops early if `accept` returns false. */
  *scan({ from, to }: Span, revision: number, accept: (key: KeyText, head: Head) => boolean): Steps<ScanEnd> {
    let first = from;
    for (;;) {
      let next: KeyText | null = null;
      for (const [key, head] of this.state.visit({ from: first, to }, revision)) {
        if (head !== undefined) {
          const wantsMore = accept(key, head);
          if (!wantsMore) {
            return { isComplete: false, resumedAt: first };
          }
        }
        const isStepOver = this.spend(1);
        if (isStepOver) {
          next = nextKey(key);
          break;
        }
      }
      if (next === null || next === to) {
        return { isComplete: true, resumedAt: first };
      }
      first = next;
      yield* this.pause();
    }
  }
}

/** Runs a read whose cursor has no limit. */
export function inOneStep<T>(steps: Steps<T>): T {
  // Safe: such a read never pauses.
  return steps.next().value as T;
}
