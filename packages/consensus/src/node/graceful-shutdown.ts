/** The graceful shutdown of a service that has a node and an HTTP server. */
import type { Server } from 'node:http';
import { sleep } from '../base/retry.ts';
import { checkOptions, DURATION, FUNCTION, type OptionRules, required } from '../base/validation.ts';
import { stopOnSignals } from '../system/stop-on-signals.ts';
import { systemTimers } from '../system/system-ports.ts';

/** The options of `gracefulShutdown`. */
export interface GracefulShutdownOptions {
  /** The application's HTTP or HTTPS server. The node may be mounted in it. */
  readonly server: Server;
  /** Shuts the node down, and then closes whatever else needs it, such as the framework. */
  readonly stop: () => Promise<unknown>;
  /** How long to keep serving after the signal, so that a load balancer notices the failing probe. Default 0. */
  readonly delayMs?: number | undefined;
  /** The longest wait for requests in flight, since event streams never end. Default 10,000. */
  readonly requestTimeoutMs?: number | undefined;
}

const RULES: OptionRules<GracefulShutdownOptions> = {
  server: true,
  stop: required(FUNCTION),
  delayMs: DURATION,
  requestTimeoutMs: DURATION,
};

/**
 * On SIGINT or SIGTERM, waits for `delayMs` and for the requests in flight, calls `stop`, closes the server, and ends the
 * process as `stopOnSignals` does. The server stays open until the node has stopped, because a mounted node needs its
 * peers to complete writes and to transfer leadership. Call this before the server listens.
 *
 * ```js
 * const stopping = gracefulShutdown({ server, stop: () => node.shutdown(), delayMs: 10_000 });
 * const isReady = () => !stopping.aborted && node.health().ready;
 * ```
 *
 * @returns A signal that aborts when the shutdown begins. Use it for the readiness probe, and to end event streams.
 * @throws TypeError for an unknown option or an option of the wrong type
 */
export function gracefulShutdown(options: GracefulShutdownOptions): AbortSignal {
  checkOptions('gracefulShutdown', options, RULES);
  const { server, stop, delayMs = 0, requestTimeoutMs = 10_000 } = options;
  if (typeof server?.closeAllConnections !== 'function') {
    throw new TypeError('gracefulShutdown: server must be a server of node:http or node:https');
  }
  const stopping = new AbortController();
  const requestsEnded = trackRequests(server, stopping.signal);
  stopOnSignals(async () => {
    stopping.abort();
    await sleep(systemTimers, delayMs);
    await requestsEnded(requestTimeoutMs);
    try {
      await stop();
    } catch (error) {
      // Written directly: the process ends before a warning would be printed.
      process.stderr.write(`the graceful shutdown failed: ${error}\n`);
    }
    server.close().closeAllConnections();
  });
  return stopping.signal;
}

/** Returns a function that waits until no request is in flight, for at most `timeoutMs`. */
function trackRequests(server: Server, stopping: AbortSignal): (timeoutMs: number) => Promise<void> {
  let count = 0;
  let onIdle: (() => void) | null = null;
  server.prependListener('request', (_request, response) => {
    if (stopping.aborted) {
      response.setHeader('connection', 'close');
    }
    count += 1;
    response.once('close', () => {
      count -= 1;
      if (count === 0) {
        onIdle?.();
      }
    });
  });
  return async (timeoutMs) => {
    if (count > 0) {
      const { promise, resolve } = Promise.withResolvers<void>();
      onIdle = resolve;
      const timer = systemTimers.setTimer(timeoutMs, resolve);
      await promise;
      timer.cancel();
    }
  };
}
