/** What the `apply` of an application gets and may return, whatever keeps its state. */
import type { LogId } from '../core/ids.ts';

/** What `apply` may use besides state and request. It is the same on every node, and may be kept. */
export interface ApplyContext {
  readonly logId: LogId;
  /** When the leader appended the entry, ms since 1970, by the median of the voters' clocks; never goes back. */
  readonly timeMs: number;
  /** The request version in effect at this entry: see `versions`. Default 1. */
  readonly version: number;
}

/**
 * What `apply` may return: anything but a promise. Deferred work would interleave differently on each node, so an
 * `async` function does not compile. Use this type in your own functions that take an `apply`:
 * `apply: (state: State, request: Request) => Synchronous<Response>`.
 */
export type Synchronous<Response> =
  Response extends PromiseLike<unknown> ? 'apply must be synchronous: await first, and propose the result' : Response;

/** Catches what bypassed the types. The caller decides what becomes of the request. */
export function assertSynchronous(response: unknown, outcome: string): void {
  if (!(response instanceof Promise)) {
    return;
  }
  // Nobody awaits it, and a later rejection must not end the process.
  response.catch(() => undefined);
  throw new TypeError(`apply returned a promise, and must be synchronous: ${outcome}`);
}
