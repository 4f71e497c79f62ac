/** A monotonic clock that all processes of a machine share. */

/** Returns the milliseconds since an arbitrary origin. */
export function monotonicMs(): number {
  return Number(process.hrtime.bigint()) / 1e6;
}
