/** Tells whether one async function awaits another. Only V8's async stack traces have that information. */

let frameCount = 0;

/** Returns a function that calls and awaits `run`, and whose `name` is unique. */
export function newFrame<T>(run: () => Promise<T>): () => Promise<T> {
  frameCount += 1;
  return Object.defineProperty(async () => await run(), 'name', { value: `transaction#${frameCount}` });
}

/**
 * True if the function named `frame` awaits the caller, which must be an async function that has just resumed. V8 follows
 * `await`, `then` and the combinators of `Promise`. It stops at a promise that has several consumers, or that a callback
 * resolves, so false proves nothing.
 */
export function isAwaitedBy(frame: string): boolean {
  const { stackTraceLimit, prepareStackTrace } = Error;
  const findFrame = (_error: unknown, sites: readonly NodeJS.CallSite[]): boolean =>
    sites.some((site) => site.getFunctionName() === frame);
  // Unlike an assignment, `Reflect.set` does not throw with `--frozen-intrinsics`.
  Reflect.set(Error, 'stackTraceLimit', Number.POSITIVE_INFINITY);
  Reflect.set(Error, 'prepareStackTrace', findFrame);
  try {
    const trace: { stack?: unknown } = {};
    Error.captureStackTrace(trace);
    return trace.stack === true;
  } finally {
    Reflect.set(Error, 'stackTraceLimit', stackTraceLimit);
    Reflect.set(Error, 'prepareStackTrace', prepareStackTrace);
  }
}
