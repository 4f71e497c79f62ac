/** Runs each task that is assigned to this machine as a child process, for as long as the machine is registered. */
import { type ChildProcess, fork } from 'node:child_process';
import type { Coordination } from 'zlayer-coordination';

const PROGRAM = new URL('./task.ts', import.meta.url);

export async function runMachine(keys: Coordination, id: string): Promise<void> {
  await keys.register(`machines/${id}`, '', {}, async (signal) => {
    const running = new Map<string, ChildProcess>();
    try {
      for await (const tasks of keys.follow('tasks/', { signal })) {
        const own = tasks.filter(({ value }) => String(value) === id).map(({ key }) => key.slice('tasks/'.length));
        for (const task of running.keys()) if (!own.includes(task)) stop(running, task);
        for (const task of own) if (!running.has(task)) start(running, task);
      }
    } finally {
      // The signal aborts early enough to stop the tasks before the scheduler reassigns them.
      for (const task of running.keys()) stop(running, task);
    }
  });
}

function start(running: Map<string, ChildProcess>, task: string): void {
  console.log('runs', task);
  const child = fork(PROGRAM, [task]);
  running.set(task, child);
  child.on('exit', () => {
    if (running.get(task) === child) start(running, task);
  });
}

function stop(running: Map<string, ChildProcess>, task: string): void {
  console.log('stops', task);
  const child = running.get(task);
  running.delete(task);
  child?.kill('SIGKILL');
}
