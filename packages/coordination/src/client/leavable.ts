/** A generator that is left while it waits goes on until it has the next value. For a watch that may be never. */

/** The signal that `start` gets comes with the given one, and when the generator is left. */
export function leavable<T>(
  given: AbortSignal | undefined,
  start: (signal: AbortSignal) => AsyncGenerator<T, void, undefined>,
): AsyncGenerator<T, void, undefined> {
  const left = new AbortController();
  const values = start(given === undefined ? left.signal : AbortSignal.any([given, left.signal]));
  const leave = values.return.bind(values);
  values.return = (value) => {
    left.abort();
    return leave(value);
  };
  return values;
}
