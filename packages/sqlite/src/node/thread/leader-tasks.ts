/**
 * Implements `database.node.whileLeader`. The node decides when a task runs, as it does for any task of `whileLeader`. The
 * task itself stays on the application's thread, so the node's task is a call to that thread.
 */
import { type ConsensusNode, StoppedError } from 'zlayer-consensus';
import { bindToCaller, checkFunction, whenAborted } from 'zlayer-consensus/toolkit';
import type { Call, Handlers } from './thread-rpc.ts';

/** The calls from the application's thread to the node. */
export interface TaskRegistrationCalls {
  addLeaderTask(id: number): void;
  removeLeaderTask(id: number): void;
}

/** The call from the node to the application's thread. */
export interface TaskCalls {
  /** Resolves when the task has ended. */
  runLeaderTask(id: number): void;
  /** Aborts the signal of the latest run, even if the task has returned, because it may have left work running. */
  abortLeaderTask(id: number): void;
}

/** Returns the handlers that register the application's tasks with `node`. */
export function taskRegistrationHandlers(
  node: Pick<ConsensusNode<unknown, unknown>, 'whileLeader'>,
  call: Call<TaskCalls>,
): Handlers<TaskRegistrationCalls> {
  const removers = new Map<number, () => void>();
  return {
    addLeaderTask(_signal, id) {
      const remove = node.whileLeader((signal) => {
        // The call fails only if the application's thread has ended, and the task with it.
        signal.addEventListener('abort', () => void call('abortLeaderTask', [id]).catch(() => undefined));
        // This call gets no signal, so that it waits for the task. Runs therefore never overlap, and a handover waits.
        return call('runLeaderTask', [id]);
      });
      removers.set(id, remove);
    },
    removeLeaderTask(_signal, id) {
      removers.get(id)?.();
      removers.delete(id);
    },
  };
}

interface Task {
  readonly run: (signal: AbortSignal) => unknown;
  /** Aborts the latest run. */
  controller: AbortController | null;
}

/** The tasks on the application's thread. */
export class LeaderTasks {
  readonly #nodeId: number;
  readonly #nodeStopped: AbortSignal;
  readonly #tasks = new Map<number, Task>();
  #lastId = 0;
  #isClosed = false;

  constructor(nodeId: number, nodeStopped: AbortSignal) {
    this.#nodeId = nodeId;
    this.#nodeStopped = nodeStopped;
    // A thread that has crashed cannot abort the runs.
    whenAborted(nodeStopped, () => this.close());
  }

  readonly handlers: Handlers<TaskCalls> = {
    runLeaderTask: (_signal, id) => this.#run(id),
    abortLeaderTask: (_signal, id) => this.#tasks.get(id)?.controller?.abort(),
  };

  /**
   * Registers a task that runs whenever this node leads (see `ConsensusNode.whileLeader`). `call` passes the
   * registration to the node.
   */
  add(run: Task['run'], call: Call<TaskRegistrationCalls>): () => void {
    checkFunction('the task', run);
    if (this.#isClosed) {
      throw this.#nodeStopped.reason ?? new StoppedError(this.#nodeId);
    }
    this.#lastId += 1;
    const id = this.#lastId;
    this.#tasks.set(id, { run: bindToCaller(run), controller: null });
    // These calls fail only if the node has stopped, and then no task runs anyway.
    call('addLeaderTask', [id]).catch(() => undefined);
    return () => {
      this.#abortAndForget(id);
      call('removeLeaderTask', [id]).catch(() => undefined);
    };
  }

  /** Aborts the running tasks and starts no more. The node's shutdown still waits for them. */
  close(): void {
    this.#isClosed = true;
    for (const id of this.#tasks.keys()) {
      this.#abortAndForget(id);
    }
  }

  #abortAndForget(id: number): void {
    const task = this.#tasks.get(id);
    this.#tasks.delete(id);
    task?.controller?.abort();
  }

  async #run(id: number): Promise<void> {
    const task = this.#tasks.get(id);
    if (task === undefined) {
      return;
    }
    const controller = new AbortController();
    task.controller = controller;
    try {
      await task.run(controller.signal);
    } catch (error) {
      const wasAborted = controller.signal.aborted && Object(error).name === 'AbortError';
      if (!wasAborted) {
        throw error;
      }
    }
  }
}
