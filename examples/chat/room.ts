import { appBuilder } from 'zlayer-consensus/app';
import { z } from 'zod';

export interface Message {
  readonly number: number;
  readonly author: string;
  readonly text: string;
}

// A watch may skip results, so each result contains the recent messages, and not only the latest one.
const RECENT_COUNT = 100;

// Every room is a Raft group with this state.
const { command, query, define } = appBuilder(() => ({ count: 0, recent: [] as Message[] }));

const post = command({
  input: z.object({ author: z.string().min(1).max(50), text: z.string().min(1).max(500) }),
  run(room, { author, text }) {
    room.count += 1;
    room.recent = [...room.recent, { number: room.count, author, text }].slice(-RECENT_COUNT);
    return { number: room.count };
  },
});
const recent = query({ run: (room) => room.recent });

export const kinds = { room: define({ commands: { post }, queries: { recent } }) };
