/** Connects the signals of the process to a graceful shutdown. */

import type { Server, ServerResponse } from 'node:http';
import type { Server as NetServer, Socket } from 'node:net';
import { ConsensusError, describeValue } from '../../base/errors.ts';
import { sleep } from '../../base/retry.ts';
import { backgroundTimers, systemTimers } from '../../base/system/system-ports.ts';
import { checkOptions, DURATION, type OptionRules, rule } from '../../base/validation.ts';
import { hasMountedService } from '../network/http/upgrade-listener.ts';
import { HEADERS } from '../network/http/wire.ts';

/** The signals with which a process manager, a container runtime or Ctrl-C stops a process. */
const SIGNALS = ['SIGINT', 'SIGTERM'] as const;

/** The exit codes that a shell reports for a process that one of these signals has ended. */
const EXIT_CODES = { SIGINT: 130, SIGTERM: 143 } as const;

/**
 * How long a shutdown waits for keep-alive connections to close. A client that sends a request in this time gets a
 * response with `connection: close`.
 */
const KEEP_ALIVE_DRAIN_MS = 1000;

/**
 * A signal within this time of the first signal is ignored as a duplicate. One Ctrl-C can arrive twice: the terminal
 * sends it to all processes of a job, and `node --watch`, `tsx watch` and npm also forward it to their child.
 */
const FORWARDED_SIGNAL_MS = 500;

/** Whatever runs a node: the result of `startNode`, `openDatabase`, `startCoordination`, `startHost` or `startEtcd`. */
export interface Service {
  /** Aborts when the node has stopped. Its reason is a `ConsensusError` with the code `STOPPED` or `FATAL`. */
  readonly signal: AbortSignal;
  /** Stops the node gracefully, and releases all resources. Idempotent. */
  shutdown(): Promise<void>;
}

/** The options of `stopOnSignals`. */
export interface StopOnSignalsOptions {
  /**
   * The application's HTTP or HTTPS server. Its requests in flight finish before the node stops. The node's
   * `raftService` may be mounted in this server. A server of `node:http2` is refused at run time. The option's type
   * allows such a server only because the return type of Hono's `serve` includes it.
   */
  readonly server?: NetServer | undefined;
  /** How long to keep serving after the signal, so that a load balancer notices the failing probe. Default 0. */
  readonly delayMs?: number | undefined;
  /** The longest wait for requests in flight. A limit is needed because event streams never end. Default 10,000. */
  readonly requestTimeoutMs?: number | undefined;
}

const RULES: OptionRules<StopOnSignalsOptions> = {
  server: rule(
    'a server of node:http or node:https',
    (value) => typeof Object(value)['closeAllConnections'] === 'function',
  ),
  delayMs: DURATION,
  requestTimeoutMs: DURATION,
};

/**
 * On SIGINT or SIGTERM, waits for `delayMs`, closes `server`, waits for its requests in flight, shuts `target` down,
 * and ends the process as the signal normally would. A second signal ends the process immediately. Signals in the first
 * 500 ms are ignored, because tools such as `node --watch` forward a copy of the first signal. After SIGINT, the
 * shutdown waits at least those 500 ms. If the application has its own listener for the signal, the application decides
 * when the process exits. Process 1 of a container cannot be ended by these signals, so it exits with code 130 or 143
 * instead.
 *
 * If the node of `target` stops with a fatal error, the same happens without `delayMs`, and the process exits with code 1
 * so that its supervisor restarts it.
 *
 * Once the signal has arrived, the server closes each connection after its next response. A client with an idle
 * connection has one second to send another request.
 *
 * Call this once per process, before the server listens. If a peer or a client has connected to a node that is mounted in
 * the server, the server stays open until `target` has stopped, because the node needs its peers to complete writes and to
 * transfer leadership. Meanwhile, new requests other than GET and HEAD get the status 503 without reaching the application.
 *
 * ```js
 * const starting = startNode(options);
 * const stopping = stopOnSignals(starting, { server, delayMs: 10_000 });
 * const node = await starting;
 * const isReady = () => !stopping.aborted && node.health().ready;
 * ```
 *
 * @param target - A service, the promise of a service, or a function that stops whatever the process runs. With a
 *   promise, the shutdown does not wait for an unfinished start, because a first start waits for all peers. With a
 *   function, the application must handle fatal errors itself. If the shutdown fails, the error is written to standard
 *   error and the process still ends.
 * @returns A signal that aborts when the shutdown begins. Use it for the readiness probe, and to end event streams.
 * @throws TypeError for an unknown option or an argument of the wrong type
 */
export function stopOnSignals(
  target: Service | Promise<Service> | (() => Promise<unknown>),
  options: StopOnSignalsOptions = {},
): AbortSignal {
  const { shutdown, then } = Object(target);
  const isValidTarget = typeof target === 'function' || typeof shutdown === 'function' || typeof then === 'function';
  if (!isValidTarget) {
    throw new TypeError(`stopOnSignals takes a service, its promise or a function, not ${describeValue(target)}`);
  }
  checkOptions('stopOnSignals', options, RULES);
  // Safe: `checkOptions` has verified that this is an HTTP or HTTPS server.
  const server = options.server as Server | undefined;
  const { delayMs = 0, requestTimeoutMs = 10_000 } = options;
  const stopping = new AbortController();
  const requestsEnded = server === undefined ? undefined : trackRequests(server);
  let stop = typeof target === 'function' ? target : null;
  const shutDown = async (waitMs: number): Promise<void> => {
    stopping.abort();
    const drained = drainConnections();
    const delay = waitMs > 0 ? sleep(systemTimers, waitMs) : null;
    await Promise.all([drained, delay]);
    if (requestsEnded !== undefined) {
      await requestsEnded(requestTimeoutMs);
    }
    try {
      await stop?.();
    } catch (error) {
      // Write directly to standard error, because the process would end before `process.emitWarning` printed anything.
      process.stderr.write(`the graceful shutdown failed: ${error}\n`);
    }
    server?.close().closeAllConnections();
  };
  // After Ctrl-C, delay the shutdown by at least `FORWARDED_SIGNAL_MS`, the time in which further signals are ignored.
  // That time ends with a timer. If the shutdown began earlier and blocked the event loop, a second Ctrl-C could not
  // end the process.
  onFirstSignal((signal) => shutDown(signal === 'SIGINT' ? Math.max(delayMs, FORWARDED_SIGNAL_MS) : delayMs));
  const onStarted = (service: Service): void => {
    stop = () => service.shutdown();
    whenFailed(service, () => {
      if (!stopping.signal.aborted) {
        finishProcess(shutDown(0), () => process.exit(1));
      }
    });
  };
  if (typeof target !== 'function') {
    // The caller awaits the promise too, and handles a failed start.
    Promise.resolve(target).then(onStarted, () => undefined);
  }
  return stopping.signal;
}

function whenFailed({ signal }: Service, onFailure: () => void): void {
  const check = (): void => {
    if (ConsensusError.is(signal.reason) && signal.reason.code === 'FATAL') {
      onFailure();
    }
  };
  signal.addEventListener('abort', check);
  check();
}

/** The number of shutdowns in progress. The last one to finish ends the process. */
let runningCount = 0;

function finishProcess(shutdown: Promise<void>, end: () => void): void {
  runningCount += 1;
  void shutdown.finally(() => {
    runningCount -= 1;
    if (runningCount === 0) {
      end();
    }
  });
}

/** On the first SIGINT or SIGTERM, runs `handle` and then ends the process. */
function onFirstSignal(handle: (signal: (typeof SIGNALS)[number]) => Promise<void>): void {
  const removers = SIGNALS.map((signal) => {
    const onSignal = (): void => {
      ignoreForwardedSignals();
      for (const remove of removers) {
        remove();
      }
      finishProcess(handle(signal), () => endProcess(signal));
    };
    process.on(signal, onSignal);
    return () => process.off(signal, onSignal);
  });
}

function ignoreSignal(): void {
  // The listener keeps the signal from ending the process.
}

function ignoreForwardedSignals(): void {
  for (const signal of SIGNALS) {
    if (!process.listeners(signal).includes(ignoreSignal)) {
      process.on(signal, ignoreSignal);
    }
  }
  backgroundTimers.setTimer(FORWARDED_SIGNAL_MS, stopIgnoringSignals);
}

function stopIgnoringSignals(): void {
  for (const signal of SIGNALS) {
    if (process.pid === 1) {
      // Process 1 needs a listener to react to a second signal. The kernel drops signals for which process 1 has no
      // handler.
      process.on(signal, endProcess);
    }
    process.off(signal, ignoreSignal);
  }
}

/** Does what the signal does by default, unless the application listens for it. */
function endProcess(signal: (typeof SIGNALS)[number]): void {
  stopIgnoringSignals();
  if (process.listeners(signal).some((listener) => listener !== endProcess)) {
    return;
  }
  // The kernel drops a signal that process 1 does not handle.
  if (process.pid === 1) {
    process.exit(EXIT_CODES[signal]);
  }
  process.kill(process.pid, signal);
}

/** The open connections of the servers that were passed to `drainOnSignals`, each with its latest response. */
const connections = new Map<Socket, ServerResponse>();

/**
 * Makes `stopOnSignals` ask the clients of this server to disconnect before it stops anything. Simply closing the
 * connections would be unsafe: a client that was just sending a write could not know whether the write was applied.
 */
export function drainOnSignals(server: Server): void {
  server.prependListener('request', ({ socket }, response) => {
    if (runningCount > 0) {
      response.setHeader('connection', 'close');
    }
    if (!connections.has(socket)) {
      socket.once('close', () => connections.delete(socket));
    }
    connections.set(socket, response);
  });
}

async function drainConnections(): Promise<void> {
  const closing = Array.from(connections, ([socket, response]) => {
    if (!response.headersSent) {
      response.setHeader('connection', 'close');
    }
    return new Promise((onClose) => socket.once('close', onClose));
  });
  const { promise: timedOut, resolve } = Promise.withResolvers<void>();
  const timer = systemTimers.setTimer(KEEP_ALIVE_DRAIN_MS, resolve);
  await Promise.race([Promise.all(closing), timedOut]);
  timer.cancel();
}

/**
 * Responds with 503 to requests that may write, unless they come from a peer. GET and HEAD requests are still served:
 * probes need them, and an `EventSource` never reconnects after an error status.
 */
function rejectWrites(server: Server): void {
  const listeners = server.listeners('request');
  server.removeAllListeners('request').on('request', (request, response) => {
    const isRead = request.method === 'GET' || request.method === 'HEAD';
    const usesOurProtocol = HEADERS.protocol in request.headers;
    if (isRead || usesOurProtocol) {
      for (const listener of listeners) {
        listener.call(server, request, response);
      }
    } else {
      response.writeHead(503, { connection: 'close', 'content-type': 'text/plain' }).end('the server is stopping\n');
    }
  });
}

/** Returns a function that stops accepting requests, and waits for those in flight, for at most `timeoutMs`. */
function trackRequests(server: Server): (timeoutMs: number) => Promise<void> {
  drainOnSignals(server);
  let count = 0;
  let onIdle: (() => void) | null = null;
  const track = (_request: unknown, response: ServerResponse): void => {
    count += 1;
    response.once('close', () => {
      count -= 1;
      if (count === 0) {
        onIdle?.();
      }
    });
  };
  server.prependListener('request', track);
  return async (timeoutMs) => {
    if (hasMountedService(server)) {
      server.off('request', track);
      rejectWrites(server);
    } else {
      server.close();
    }
    if (count > 0) {
      const requests = count === 1 ? '1 request' : `${count} requests`;
      const advice = 'if one is an event stream, end it when the signal that stopOnSignals returns is aborted';
      process.stderr.write(`waiting for ${requests} in flight, for up to ${timeoutMs} ms: ${advice}\n`);
      const { promise, resolve } = Promise.withResolvers<void>();
      onIdle = resolve;
      const timer = systemTimers.setTimer(timeoutMs, resolve);
      await promise;
      timer.cancel();
    }
  };
}
