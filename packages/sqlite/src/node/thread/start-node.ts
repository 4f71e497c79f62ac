/** Starts the Raft node of a database, normally in a worker thread. */

import { checkOptions, SYNC_FUNCTION } from 'zlayer-consensus/toolkit';
import type { SqliteStateMachine } from '../../replica/state-machine/sqlite-state-machine.ts';
import type { NodeOptions } from '../copy/in-place-state.ts';
import { DatabaseNode } from './database-node.ts';
import { startNodeOver } from './node-handlers.ts';
import { localFile, stateHandlers } from './remote-file.ts';
import { startThread, type Thread } from './start-thread.ts';
import { type Call, callHere } from './thread-rpc.ts';

/** The thread that runs the log, the network and elections. */
export type NodeThread = 'worker' | 'application';

export async function startDatabaseNode(
  options: NodeOptions,
  state: SqliteStateMachine,
  thread: NodeThread,
): Promise<DatabaseNode> {
  const call = await (thread === 'worker' ? startInThread : startHere)(options, state);
  return new DatabaseNode(async (name, ...rest) => {
    if (name === 'shutdown') {
      state.endWatches();
    }
    return await call(name, ...rest);
  }, state);
}

async function startHere(options: NodeOptions, state: SqliteStateMachine): Promise<Call> {
  return callHere(await startNodeOver(localFile(state), options));
}

async function startInThread(options: NodeOptions, state: SqliteStateMachine): Promise<Call> {
  checkOptions('openDatabase', { authorize: options.authorize }, { authorize: SYNC_FUNCTION });
  const thread: Thread = startThread('node', options, {
    handlers: stateHandlers(state, (...args) => thread.call(...args)),
    close: () => state.close(),
  });
  await thread.started;
  return thread.call;
}
