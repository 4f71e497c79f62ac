/** Starts the node of a database: in a thread of its own, unless it needs functions of the application. */

import { Worker } from 'node:worker_threads';
import { consoleLogger, FatalError, type Logger, StoppedError, stopOnSignals } from 'zlayer-consensus';
import type { NodeOptions } from '../copy/in-place-state.ts';
import type { SqliteStateMachine } from '../state-machine/sqlite-state-machine.ts';
import { DatabaseNode } from './database-node.ts';
import { startNodeOver } from './node-handlers.ts';
import { RemoteFile, stateHandlers } from './remote-file.ts';
import { type Call, type Handlers, ThreadRpc } from './thread-rpc.ts';

export async function startDatabaseNode(
  { stopOnSignals: stopsOnSignals = false, ...options }: NodeOptions,
  state: SqliteStateMachine,
): Promise<DatabaseNode> {
  const hasFunctions = options.listen !== undefined || typeof options.authToken === 'function';
  const call = await (hasFunctions ? startHere : startInThread)(options, state);
  const node: DatabaseNode = new DatabaseNode(async (name, ...rest) => {
    if (name === 'shutdown') {
      removeSignalHandlers?.();
      state.endWatches();
    }
    return await call(name, ...rest);
  }, state);
  // Signals come to the main thread only.
  const removeSignalHandlers = stopsOnSignals ? stopOnSignals(() => node.shutdown()) : null;
  return node;
}

async function startHere(options: NodeOptions, state: SqliteStateMachine): Promise<Call> {
  const file: RemoteFile = new RemoteFile(
    callHere(stateHandlers(state, callHere({ nextChunk: () => file.nextChunk() }))),
  );
  return callHere(await startNodeOver(file, options));
}

function callHere(handlers: Handlers): Call {
  // A cast: as between threads, the callers know the arguments.
  return async (name, args, { signal } = {}) => handlers[name]?.(signal, ...(args as never[]));
}

async function startInThread({ logger, signal, ...options }: NodeOptions, state: SqliteStateMachine): Promise<Call> {
  const isSource = import.meta.url.endsWith('.ts');
  const module = isSource ? new URL('./node-thread.ts', import.meta.url) : new URL('./node-thread.js', import.meta.url);
  const worker = new Worker(module, {
    // The thread would close files of this process at its end.
    trackUnmanagedFds: false,
    // It makes few objects and many buffers. With the usual size, only full collections would come in time to free those.
    resourceLimits: { maxYoungGenerationSizeMb: 6 },
  });
  // The thread keeps the process alive while its node runs, which counts as one, and while a call waits for it.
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
    onNodeFatal: () => {
      setFailureExitCode();
      // It resolves when the stores are closed. The thread stays, to tell why the node has stopped.
      calls.call('shutdown', []).then(release, release);
    },
  });
  worker.on('error', (error) => calls.end(new FatalError(options.id, 'its thread failed', error)));
  worker.on('exit', () => {
    calls.end(new StoppedError(options.id));
    // Nothing is written any more.
    state.close().catch((error: unknown) => logError('its database could not be closed', error));
  });
  try {
    await calls.call('start', [options, logger !== undefined], { signal });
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

/** As `startNode` does, but in a thread that sets the exit code of the thread only. */
function setFailureExitCode(): void {
  process.exitCode ??= 1;
}
