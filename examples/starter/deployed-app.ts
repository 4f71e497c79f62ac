// A copy of the app.ts that is deployed, from which app.test.ts upgrades. Replace it after each deployment.
import { appBuilder, reject } from 'zlayer-consensus/app';
import { z } from 'zod';

// The replicated state maps each seat to its buyer. Only commands change it.
interface State {
  readonly seats: Map<string, string>;
}
const { command, query, define } = appBuilder((): State => ({ seats: new Map() }));

const book = command({
  input: z.object({ seat: z.string().max(10), buyer: z.string().max(100) }),
  run({ seats }, { seat, buyer }) {
    const owner = seats.get(seat);
    if (owner !== undefined) return reject({ code: 'TAKEN', status: 409, owner });
    seats.set(seat, buyer);
    return { sold: seats.size };
  },
});
const list = query({ run: ({ seats }) => Object.fromEntries(seats) });
export const app = define({ commands: { book }, queries: { list } });
