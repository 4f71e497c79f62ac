/**
 * Decides which `AsyncLocalStorage` context the application's code sees. Work that the package queues or shares would
 * otherwise run in the context of whichever caller happened to start it.
 */
import { AsyncResource } from 'node:async_hooks';

/** The context in which this module was loaded, which precedes all calls. */
const NO_CALLER = new AsyncResource('zlayer-sqlite');

/** Calls `run`, and all the asynchronous work that it starts, outside the context of any caller. */
export function withoutCaller<T>(run: () => T): T {
  return NO_CALLER.runInAsyncScope(run);
}

/** Returns a function that calls `run` in the current context. It costs far less than `AsyncResource.bind`. */
export function bindToCaller<Argument, T>(run: (argument: Argument) => T): (argument: Argument) => T {
  const caller = new AsyncResource('zlayer-sqlite');
  return (argument) => caller.runInAsyncScope(run, undefined, argument);
}
