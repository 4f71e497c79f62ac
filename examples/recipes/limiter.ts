// limiter.ts
import { appBuilder, reject } from 'zlayer-consensus/app';
import { z } from 'zod';

const BURST = 5;
const MS_PER_TOKEN = 12_000;

// For each user, the time at which the bucket is full again.
const { command, define } = appBuilder(() => new Map<string, number>());

const forget = command({ run: (fullAt, user: string) => fullAt.delete(user) });
const take = command({
  input: z
    .string()
    .min(1)
    .max(100)
    .refine((user) => user.isWellFormed()),
  run(fullAt, user, { timeMs, schedule }) {
    const atMs = Math.max(fullAt.get(user) ?? 0, timeMs) + MS_PER_TOKEN;
    const retryAfterMs = atMs - timeMs - BURST * MS_PER_TOKEN;
    if (retryAfterMs > 0) return reject({ code: 'RATE_LIMITED', status: 429, retryAfterMs });
    schedule(`forget/${user}`, forget, user, { atMs });
    fullAt.set(user, atMs);
    return { remaining: Math.floor(-retryAfterMs / MS_PER_TOKEN) };
  },
});
export const app = define({ commands: { take }, internalCommands: { forget } });
