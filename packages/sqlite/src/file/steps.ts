/** Work that grows with a database or a batch is divided into steps, between which the event loop can run. */

/** Yields after each step, and returns the result. */
export type Steps<T> = Generator<void, T, void>;

/** The number of pages that one step reads or writes. */
export const STEP_PAGES = 256;

/** The most pages that a batch may have and still be held in memory. A larger batch is read from the disk as needed. */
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

/** Divides a list of pages or page numbers into slices of at most `STEP_PAGES`. */
export function* inSteps<T>(pages: readonly T[]): Generator<readonly T[], void> {
  for (let first = 0; first < pages.length; first += STEP_PAGES) {
    yield pages.slice(first, first + STEP_PAGES);
  }
}
