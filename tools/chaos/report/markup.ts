/** Number formatting and axis ticks for the report. */

/** Formats a count, for example `1,234`. */
export function count(value: number): string {
  return Math.round(value).toLocaleString('en');
}

/** Formats a duration, for example `87 ms` or `4.2 s`. */
export function duration(ms: number): string {
  return ms < 1000 && ms > 0 ? `${Math.round(ms)} ms` : `${Number((ms / 1000).toFixed(1))} s`;
}

/** Returns evenly spaced round numbers from 0 to at least `max`, in at most `most` steps. */
export function roundTicks(max: number, most: number): readonly number[] {
  const least = Math.max(max, 1e-9) / most;
  const magnitude = 10 ** Math.floor(Math.log10(least));
  const step = ([1, 2, 5, 10].find((factor) => factor * magnitude >= least) ?? 10) * magnitude;
  return Array.from({ length: Math.ceil(max / step - 1e-9) + 1 }, (_, index) => index * step);
}
