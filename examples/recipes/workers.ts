// workers.ts
import { appBuilder } from 'zlayer-consensus/app';

const SILENCE_MS = 10_000;
const { command, query, define } = appBuilder(() => new Set<string>());

const expire = command({ graceMs: SILENCE_MS, run: (alive, worker: string) => alive.delete(worker) });
const heartbeat = command({
  run(alive, worker: string, { schedule }) {
    schedule(`expire/${worker}`, expire, worker, { afterMs: SILENCE_MS });
    alive.add(worker);
  },
});
const living = query({ run: (alive) => [...alive] });
export const app = define({ commands: { heartbeat }, internalCommands: { expire }, queries: { living } });
