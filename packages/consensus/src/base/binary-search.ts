/**
 * Returns the first position from `low` to `high - 1` at which `isBefore` is false, or `high` if there is none.
 * `isBefore` must not be true after a position at which it is false.
 */
export function firstNotBefore(low: number, high: number, isBefore: (position: number) => boolean): number {
  let [from, to] = [low, high];
  while (from < to) {
    const middle = (from + to) >>> 1;
    if (isBefore(middle)) {
      from = middle + 1;
    } else {
      to = middle;
    }
  }
  return from;
}
