/**
 * Decides which `AsyncLocalStorage` context the application's code sees: the caller's context, or none. Work that is
 * queued or shared would otherwise run in the context of whichever caller happened to start it.
 */
import { AsyncResource } from 'node:async_hooks';

/** The context in which the library was loaded, and which therefore belongs to no caller. */
const NO_CALLER = new AsyncResource('zlayer-consensus');

/** Calls `run`, and all the asynchronous work that it starts, outside the context of any caller. */
export function withoutCaller<T>(run: () => T): T {
  return NO_CALLER.runInAsyncScope(run);
}

/** Returns a function that calls `run` in the current context. It costs far less than `AsyncResource.bind`. */
export function bindToCaller<Argument, T>(run: (argument: Argument) => T): (argument: Argument) => T {
  const caller = new AsyncResource('zlayer-consensus');
  return (argument) => caller.runInAsyncScope(run, undefined, argument);
}
