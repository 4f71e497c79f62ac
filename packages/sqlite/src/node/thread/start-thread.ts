/** Starts a consensus thread, which runs the node of one database, or a host with the databases of many tenants. */

import { Worker } from 'node:worker_threads';
import { type CommonNodeOptions, consoleLogger, FatalError, type Logger, StoppedError } from 'zlayer-consensus';
import type { AccessCall, Identity } from 'zlayer-consensus/ports';
import { adaptLogger, checkAccess } from 'zlayer-consensus/toolkit';
import { callFunctions, refreshFunctions } from './function-options.ts';
import { type Call, type Handlers, ThreadRpc } from './thread-rpc.ts';
import { WORKER_PROGRAM } from './worker-program.ts';

const LOG_LEVELS = ['debug', 'info', 'warn', 'error'] as const;

/** A consensus thread. It exits after the call `shutdown`. */
export interface Thread extends Pick<ThreadRpc, 'call' | 'callSync'> {
  /** Rejects with the error of `startNode` or `startHost`, after the thread has exited. */
  readonly started: Promise<void>;
}

/** The part of a node or host that stays on the application's thread. */
export interface ApplicationSide {
  /** The thread already calls them while it starts. */
  readonly handlers: Handlers;
  /** Called when the thread has exited, after which no entry is applied. `error` is set if the thread has failed. */
  close(error: FatalError | null): Promise<unknown>;
}

export function startThread(
  program: 'node' | 'host',
  { logger: given, signal, authorize, ...options }: CommonNodeOptions,
  side: ApplicationSide,
): Thread {
  const logger = given && adaptLogger(given);
  const worker = newWorker();
  // The worker keeps the process alive while this is positive: 1 for the running node, plus 1 per call in flight.
  let holdCount = 1;
  const release = (): void => {
    holdCount -= 1;
    if (holdCount === 0) {
      worker.unref();
    }
  };
  const logError = (what: string, error: unknown): void =>
    (logger ?? consoleLogger).error({ nodeId: options.id }, `node ${options.id} stopped, and ${what}: ${error}`);
  const calls: ThreadRpc = new ThreadRpc(worker, {
    ...side.handlers,
    log: (_signal, level: keyof Logger, fields: object, message: string) => logger?.[level](fields, message),
    authorize: (_signal, identity: Identity, call: AccessCall) =>
      checkAccess({ identity: Object.freeze(identity), isAnonymous: false, authorize }, call),
    onNodeFatal: () => {
      stopRefreshing();
      setFailureExitCode();
      // This resolves once the stores are closed. The worker stays up to report why the node stopped.
      calls.call('shutdown', []).then(release, release);
    },
  });
  // The call fails only if the worker has exited, which is reported below.
  const stopRefreshing = refreshFunctions(
    options,
    (latest) => void calls.call('refresh', [latest]).catch(() => undefined),
  );
  let failure: FatalError | null = null;
  worker.on('error', (error) => {
    failure = new FatalError(options.id, 'its thread failed', error);
    calls.end(failure);
  });
  worker.on('exit', () => {
    stopRefreshing();
    calls.end(new StoppedError(options.id));
    side.close(failure).catch((error: unknown) => logError('its database could not be closed', error));
  });
  const start = async (): Promise<void> => {
    try {
      const outcomes = callFunctions(options);
      const plain = Object.fromEntries(Object.entries(options).filter(([name]) => !(name in outcomes)));
      const logLevels = logger === undefined ? null : LOG_LEVELS.filter((name) => typeof logger?.[name] === 'function');
      await calls.call('start', [{ program, plain, outcomes, logLevels, hasAuthorize: authorize !== undefined }], {
        signal,
      });
    } catch (error) {
      await worker.terminate();
      throw error;
    }
    worker.on('error', (error) => {
      setFailureExitCode();
      logError('its thread failed', error);
    });
  };
  const call: Call = async (name, args, settings) => {
    holdCount += 1;
    worker.ref();
    try {
      return await calls.call(name, args, settings);
    } finally {
      if (name === 'shutdown') {
        // At once, because the thread would not respond to `callSync` while it exits.
        calls.end(new StoppedError(options.id));
        await worker.terminate();
      }
      release();
    }
  };
  return { call, callSync: calls.callSync, started: start() };
}

function newWorker(): Worker {
  return new Worker(WORKER_PROGRAM, {
    eval: typeof WORKER_PROGRAM === 'string',
    // Otherwise the worker would close its file descriptors on exit, which can release this process's locks.
    trackUnmanagedFds: false,
    // The worker allocates few objects but many buffers. With the default size, only full collections would free those
    // buffers in time.
    resourceLimits: { maxYoungGenerationSizeMb: 6 },
  });
}

/** Sets the exit code as `startNode` does. Inside a worker, `startNode` sets only the worker's exit code. */
function setFailureExitCode(): void {
  process.exitCode ??= 1;
}
