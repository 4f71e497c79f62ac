/** Starts the Raft node of a database, normally in a worker thread. */

import { Worker } from 'node:worker_threads';
import { consoleLogger, FatalError, type Logger, StoppedError, stopOnSignals } from 'zlayer-consensus';
import { adaptLogger, checkAccess, checkOptions, SYNC_FUNCTION } from 'zlayer-consensus/internal';
import type { AccessCall, Identity } from 'zlayer-consensus/ports';
import type { NodeOptions } from '../copy/in-place-state.ts';
import type { SqliteStateMachine } from '../state-machine/sqlite-state-machine.ts';
import { DatabaseNode } from './database-node.ts';
import { callFunctions, refreshFunctions } from './function-options.ts';
import { startNodeOver } from './node-handlers.ts';
import { localFile, stateHandlers } from './remote-file.ts';
import { type Call, callHere, ThreadRpc } from './thread-rpc.ts';
import { WORKER_PROGRAM } from './worker-program.ts';

/** The thread that runs the log, the network and elections. */
export type NodeThread = 'worker' | 'application';

export async function startDatabaseNode(
  { stopOnSignals: stopsOnSignals = false, ...options }: NodeOptions,
  state: SqliteStateMachine,
  thread: NodeThread,
): Promise<DatabaseNode> {
  const call = await (thread === 'worker' ? startInThread : startHere)(options, state);
  const node: DatabaseNode = new DatabaseNode(async (name, ...rest) => {
    if (name === 'shutdown') {
      removeSignalHandlers?.();
      state.endWatches();
    }
    return await call(name, ...rest);
  }, state);
  // Only the main thread receives process signals.
  const removeSignalHandlers = stopsOnSignals ? stopOnSignals(() => node.shutdown()) : null;
  return node;
}

async function startHere(options: NodeOptions, state: SqliteStateMachine): Promise<Call> {
  return callHere(await startNodeOver(localFile(state), options));
}

async function startInThread(
  { logger: given, signal, authorize, ...options }: NodeOptions,
  state: SqliteStateMachine,
): Promise<Call> {
  checkOptions('openDatabase', { authorize }, { authorize: SYNC_FUNCTION });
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
    ...stateHandlers(state, (...args) => calls.call(...args)),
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
  worker.on('error', (error) => calls.end(new FatalError(options.id, 'its thread failed', error)));
  worker.on('exit', () => {
    stopRefreshing();
    calls.end(new StoppedError(options.id));
    // No more entries will be applied.
    state.close().catch((error: unknown) => logError('its database could not be closed', error));
  });
  try {
    const outcomes = callFunctions(options);
    const plain = Object.fromEntries(Object.entries(options).filter(([name]) => !(name in outcomes)));
    const has = { logger: logger !== undefined, authorize: authorize !== undefined };
    await calls.call('start', [plain, outcomes, has], { signal });
  } catch (error) {
    await worker.terminate();
    throw error;
  }
  worker.on('error', (error) => {
    setFailureExitCode();
    logError('its thread failed', error);
  });
  return async (name, args, settings) => {
    holdCount += 1;
    worker.ref();
    try {
      const result = await calls.call(name, args, settings);
      if (name === 'shutdown') {
        await worker.terminate();
      }
      return result;
    } finally {
      release();
    }
  };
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
