/** Runs large commands and queries in a process with a small heap, and reports their outcomes. */
import { table } from '../../src/index.ts';
import { openInline } from './inline.ts';

const tables = {
  rows: table<{ id: string; n: number; text?: string }>().key('id').index('n', ['n']),
  texts: table<{ id: number; text: string }>().key('id'),
};
const { replica, inCommand, inQuery } = await openInline(null, tables);
replica.changeBudget = replica.machine.maxChangeBytes;

const outcomeOf = async (work: () => unknown): Promise<unknown> => {
  try {
    return await work();
  } catch (error) {
    return error.rejection?.code ?? error.code ?? String(error);
  }
};

/** Finds the most that a command may do, and then does exactly that. */
async function upToBudget(step: (db, at: number) => void): Promise<unknown[]> {
  let count = 0;
  const refused = await outcomeOf(() =>
    inCommand((db) => {
      for (; ; count += 1) {
        step(db, count);
      }
    }),
  );
  const allowed = (db): void => {
    for (let at = 0; at < count; at += 1) {
      step(db, at);
    }
  };
  return [refused, await outcomeOf(() => inCommand(allowed)), count];
}

const CASES = {
  short: () => upToBudget((db, at) => db.rows.insert({ id: `a${at}`, n: at })),
  long: () => upToBudget((db, at) => db.rows.insert({ id: `${at}`.padEnd(900, 'b'), n: at })),
  removals: () => upToBudget((db, at) => db.$table('raw').remove(at)),
  scanning: () =>
    upToBudget((db, at) => {
      db.$table('raw').put(at, true);
      if (at % 100 === 0) {
        db.$table('raw').range({ from: at }).next();
      }
    }),
  async reads() {
    for (let id = 0; id < 2400; id += 100) {
      await inCommand((db) => {
        for (let at = id; at < id + 100; at += 1) {
          db.texts.insert({ id: at, text: 'x'.repeat(50_000) });
        }
      });
    }
    const join = (db) => db.texts.range().reduce((sum, row) => sum + db.texts.get(row).text.length, 0);
    const collect = (limit: number) => outcomeOf(() => inQuery((db) => db.texts.range({ limit }).toArray().length));
    const outcomes = [inQuery(join), await inCommand(join), await collect(Infinity), await collect(600)];
    // A program whose own data fills most of the heap can still scan.
    globalThis.gc();
    const cache: number[][] = [];
    while (process.memoryUsage().heapUsed < 74 * 2 ** 20) {
      cache.push(new Array(100_000).fill(0));
    }
    return [...outcomes, inQuery((db) => db.texts.range().reduce((sum) => sum + 1, 0)), cache.length > 0];
  },
};

const outcomes = {};
for (const name of process.argv.slice(2)) {
  outcomes[name] = await CASES[name]();
}
await replica.machine.close();
process.send?.(outcomes, () => process.exit()) ?? console.log(outcomes);
