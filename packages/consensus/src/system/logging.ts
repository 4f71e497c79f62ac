/** Loggers and observers of users: whatever they do, the node goes on. */

import { channel } from 'node:diagnostics_channel';
import type { Logger, Observer } from '../ports/telemetry.ts';

const nothing = (): void => undefined;
const SILENT_LOGGER: Logger = Object.freeze({ debug: nothing, info: nothing, warn: nothing, error: nothing });
const NO_OBSERVER: Observer = Object.freeze({ count: nothing, record: nothing });

/** The logger, as long as none of its methods throws or rejects; then it is told nothing more, and the process is warned. */
export function guardLogger(logger: Logger | undefined): Logger {
  if (logger === undefined) {
    return SILENT_LOGGER;
  }
  const tell = guard('logger');
  return {
    debug: (fields, message) => tell(() => logger.debug(fields, message)),
    info: (fields, message) => tell(() => logger.info(fields, message)),
    warn: (fields, message) => tell(() => logger.warn(fields, message)),
    error: (fields, message) => tell(() => logger.error(fields, message)),
  };
}

/** The same for an observer. */
export function guardObserver(observer: Observer | undefined): Observer {
  if (observer === undefined) {
    return NO_OBSERVER;
  }
  const tell = guard('observer');
  return {
    count: (name, count) => tell(() => observer.count(name, count)),
    record: (name, value) => tell(() => observer.record(name, value)),
  };
}

/** The same for a function that is told something. */
export function guardListener<Event>(listener: ((event: Event) => void) | undefined): (event: Event) => void {
  if (listener === undefined) {
    return nothing;
  }
  const tell = guard('listener');
  return (event) => tell(() => listener(event));
}

function guard(what: string): (call: () => unknown) => void {
  let isBroken = false;
  const onError = (error: unknown): void => {
    if (isBroken) {
      return;
    }
    isBroken = true;
    const reason = error instanceof Error ? error.stack : String(error);
    process.emitWarning(`the ${what} given to a node failed and is told nothing more: ${reason}`, {
      code: 'CONSENSUS_WATCHER_FAILED',
    });
  };
  return (call) => {
    if (isBroken) {
      return;
    }
    try {
      const result = call();
      // An asynchronous method is taken for one that returns nothing; its rejection would end the process.
      if (result instanceof Promise) {
        result.catch(onError);
      }
    } catch (error) {
      onError(error);
    }
  };
}

/** A logger for people who watch a terminal: one line each, on the standard error output. */

/** Of the fields only the cause is shown, where the message leaves it out. */
function write({ error, reason }: { readonly error?: unknown; readonly reason?: unknown }, message: string): void {
  const cause = error instanceof Error ? error.message : reason;
  const isMissing = typeof cause === 'string' && !message.includes(cause);
  // It may hold what a stranger sent, which must not look like a line of its own.
  process.stderr.write(isMissing ? `${message}: ${cause.replaceAll(/\p{Cc}/gu, ' ')}\n` : `${message}\n`);
}

/** The default of `startNode`. */
export const consoleLogger: Logger = Object.freeze({ debug: () => undefined, info: write, warn: write, error: write });

/** Tells tools that watch a whole process what its nodes do. It costs nothing as long as none has subscribed. */

const events = channel('zlayer-consensus:event');

/** `event`: as `events()` of a node tells it. */
export function publishEvent(nodeId: number, event: object): void {
  if (events.hasSubscribers) {
    events.publish({ nodeId, event });
  }
}
