/** Logging and diagnostics: guards that isolate a node from failing user callbacks, and the built-in outputs. */

import { channel } from 'node:diagnostics_channel';
import { inspect, types } from 'node:util';
import { messageWithCauses } from '../error-text.ts';
import { escapeControls } from '../escape-controls.ts';
import type { Logger, Observer, TextLogger } from '../ports/telemetry.ts';
import { isError } from '../realm.ts';
import { systemClock } from '../system/system-ports.ts';
import { adaptLogger } from './adapt-logger.ts';

const nothing = (): void => undefined;
/** Discards all messages. */
export const SILENT_LOGGER: Logger = Object.freeze({ debug: nothing, info: nothing, warn: nothing, error: nothing });

/** Discards all measurements. */
export const NO_OBSERVER: Observer = Object.freeze({ count: nothing, record: nothing });

/** Wraps a user's logger. If a method throws or rejects, the logger is disabled and a process warning is emitted. */
export function guardLogger(given: Logger | TextLogger | undefined): Logger {
  if (given === undefined) {
    return SILENT_LOGGER;
  }
  const logger = adaptLogger(given);
  const guarded = guard('logger');
  return {
    debug: (fields, message) => guarded(() => logger.debug(fields, message)),
    info: (fields, message) => guarded(() => logger.info(fields, message)),
    warn: (fields, message) => guarded(() => logger.warn(fields, message)),
    error: (fields, message) => guarded(() => logger.error(fields, message)),
  };
}

/** Like `guardLogger`, for an observer. */
export function guardObserver(observer: Observer | undefined): Observer {
  if (observer === undefined) {
    return NO_OBSERVER;
  }
  const guarded = guard('observer');
  return {
    count: (name, count) => guarded(() => observer.count(name, count)),
    record: (name, value) => guarded(() => observer.record(name, value)),
  };
}

/** Like `guardLogger`, for an event listener. */
export function guardListener<Event>(listener: ((event: Event) => void) | undefined): (event: Event) => void {
  if (listener === undefined) {
    return nothing;
  }
  const guarded = guard('listener');
  return (event) => guarded(() => listener(event));
}

function guard(what: string): (call: () => unknown) => void {
  let isBroken = false;
  const onError = (error: unknown): void => {
    if (isBroken) {
      return;
    }
    isBroken = true;
    const reason = isError(error) ? error.stack : String(error);
    process.emitWarning(`the ${what} passed to a node failed and has been disabled: ${reason}`, {
      code: 'CONSENSUS_WATCHER_FAILED',
    });
  };
  return (call) => {
    if (isBroken) {
      return;
    }
    try {
      const result = call();
      // TypeScript accepts an async function as a void callback, and its unhandled rejection would terminate the
      // process.
      if (types.isPromise(result)) {
        result.catch(onError);
      }
    } catch (error) {
      onError(error);
    }
  };
}

/**
 * Writes one line to stderr. Of the fields, it prints only `error` (or else `reason`) and `place`, and only if the
 * message does not already include them.
 */
function write(
  level: string,
  { error, reason, place }: { readonly error?: unknown; readonly reason?: unknown; readonly place?: unknown },
  message: string,
): void {
  const ifMissing = (prefix: string, text: unknown): string =>
    typeof text === 'string' && !message.includes(text) ? prefix + text : '';
  const text = message + ifMissing(': ', textOf(error ?? reason)) + ifMissing(' at ', place);
  process.stderr.write(`${new Date(systemClock.wallMs()).toISOString()} ${level} ${escapeControls(text)}\n`);
}

/** Describes a cause, which may be any value that an application has thrown. */
function textOf(cause: unknown): string | undefined {
  if (isError(cause)) {
    return messageWithCauses(cause);
  }
  return cause === undefined || typeof cause === 'string' ? cause : inspect(cause, { depth: 0 });
}

/**
 * The default logger of `startNode`. Writes one line per message to stderr, such as
 * `2026-01-31T12:00:00.000Z WARN message`, and omits debug messages.
 */
export const consoleLogger: Logger = Object.freeze<Logger>({
  debug: nothing,
  info: (fields, message) => write('INFO', fields, message),
  warn: (fields, message) => write('WARN', fields, message),
  error: (fields, message) => write('ERROR', fields, message),
});

/** The default logger of `ConsensusNodeBuilder` and `Raft.start`: `consoleLogger`, with only warnings and errors. */
export const WARNING_LOGGER: Logger = Object.freeze({ ...consoleLogger, info: nothing });

const events = channel('zlayer-consensus:event');

/** Publishes a node event on the `zlayer-consensus:event` diagnostics channel. Does nothing without subscribers. */
export function publishEvent(nodeId: number, event: object): void {
  if (events.hasSubscribers) {
    events.publish({ nodeId, event });
  }
}
