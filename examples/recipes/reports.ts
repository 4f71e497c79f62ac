// reports.ts
import { Cron } from 'croner';
import { appBuilder } from 'zlayer-consensus/app';
import { z } from 'zod';

const Job = z
  .object({ name: z.string().max(100), cron: z.string(), timezone: z.string().min(1) })
  .refine(isValid, 'not a valid cron expression and time zone');

function isValid({ cron, timezone }: { cron: string; timezone: string }): boolean {
  try {
    return new Cron(cron, { timezone }).nextRun() !== null;
  } catch {
    return false;
  }
}

export function reportsApp(send: (name: string, key: string, signal: AbortSignal) => Promise<void>) {
  const { command, effect, define } = appBuilder(() => ({}));
  const report = effect({ run: (name: string, { key, signal }) => send(name, key, signal) });
  const due = command({
    nextTime: ({ cron, timezone }: z.infer<typeof Job>, afterMs) =>
      new Cron(cron, { timezone }).nextRun(new Date(afterMs)),
    run: (_state, { name }, { emit }) => emit(report, name),
  });
  const add = command({
    input: Job,
    run: (_state, job, { schedule }) => schedule(`job/${job.name}`, due, job, { recurring: true }),
  });
  const remove = command({ input: z.string().max(100), run: (_state, name, { cancel }) => cancel(`job/${name}`) });
  return define({ commands: { add, remove }, internalCommands: { due }, effects: { report } });
}
