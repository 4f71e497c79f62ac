/** Work that grows with a database or a batch is divided into steps, between which the event loop can run. */

/** Yields after each step, and returns the result. */
export type Steps<T> = Generator<void, T, void>;

/** The number of pages that one step reads or writes. */
export const STEP_PAGES = 256;

/** A batch with more pages is never held in memory as a whole. */
export const RESIDENT_PAGES_MAX = 1024;

/** Runs all steps at once. */
export function runSteps<T>(steps: Steps<T>): T {
  for (;;) {
    const next = steps.next();
    if (next.done === true) {
      return next.value;
    }
  }
}

/** Divides pages, or their numbers, into steps. */
export function* inSteps<T>(pages: readonly T[]): Generator<readonly T[], void> {
  for (let first = 0; first < pages.length; first += STEP_PAGES) {
    yield pages.slice(first, first + STEP_PAGES);
  }
}
