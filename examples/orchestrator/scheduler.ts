/** Assigns each task to a registered machine. Runs on one member at a time. */
import type { Coordination, Item } from 'zlayer-coordination';

export async function runScheduler(keys: Coordination): Promise<void> {
  await keys.leaderTask('scheduler', {}, async (held) => {
    console.log('schedules');
    for await (const items of keys.follow('', { signal: held.signal })) {
      // The writes are guarded by the lock, so a scheduler that has lost it without knowing changes nothing.
      for (const [task, machine] of movesFor(items)) {
        if (machine === null) await keys.delete(`tasks/${task}`, { lock: held });
        else await keys.put(`tasks/${task}`, machine, { lock: held });
      }
    }
  });
}

/** Returns the new machine for each task that must move, or `null` for a task that is no longer wanted. */
export function movesFor(items: readonly Item[]): ReadonlyMap<string, string | null> {
  const under = (prefix: string): ReadonlyMap<string, string> =>
    new Map(
      items
        .filter(({ key }) => key.startsWith(prefix))
        .map(({ key, value }) => [key.slice(prefix.length), String(value)]),
    );
  const [machines, jobs, tasks] = [under('machines/'), under('jobs/'), under('tasks/')];
  const wanted = [...jobs].flatMap(([job, count]) =>
    Array.from({ length: Number(count) }, (_, i) => `${job}-${i + 1}`),
  );
  const moves = new Map<string, string | null>();
  for (const task of tasks.keys()) if (!wanted.includes(task)) moves.set(task, null);
  const loads = new Map([...machines.keys()].map((machine) => [machine, 0]));
  const lost = wanted.filter((task) => {
    const machine = tasks.get(task) ?? '';
    const load = loads.get(machine);
    if (load !== undefined) loads.set(machine, load + 1);
    return load === undefined;
  });
  for (const task of lost) {
    const [least] = [...loads].toSorted(([, left], [, right]) => left - right);
    if (least === undefined) break;
    const [machine, load] = least;
    loads.set(machine, load + 1);
    moves.set(task, machine);
  }
  return moves;
}
