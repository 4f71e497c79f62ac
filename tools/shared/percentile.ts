/**
 * Returns the `share` quantile (0 to 1; 0.5 is the median) of values in ascending order, with linear interpolation.
 * @throws RangeError if `sorted` is empty
 */
export function percentile(sorted: ArrayLike<number>, share: number): number {
  const position = (sorted.length - 1) * share;
  const below = sorted[Math.floor(position)];
  const above = sorted[Math.ceil(position)];
  if (below === undefined || above === undefined) {
    throw new RangeError('cannot compute a percentile of an empty list');
  }
  return below + (above - below) * (position - Math.floor(position));
}

/** @throws RangeError if `values` is empty */
export function median(values: readonly number[]): number {
  return percentile(Float64Array.from(values).sort(), 0.5);
}
