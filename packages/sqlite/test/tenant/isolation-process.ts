/** A host of isolation-main.ts. Each message names an action and its arguments, and is answered with the result. */
import { memoryKind, startHost } from 'zlayer-groups';
import { sql } from '../../src/index.ts';
import { nowMs } from '../../src/system/pause.ts';
import { sqliteKind } from '../../src/tenant/sqlite-kind.ts';
import { SILENT } from '../support/databases.ts';
import { insert, MIGRATIONS } from './support.ts';

process.on('disconnect', () => process.exit());
const { hasThread, ...options } = JSON.parse(process.argv[2] ?? '');
const block = (ms: unknown): string => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, Number(ms));
const kinds = {
  shop: sqliteKind({ migrations: MIGRATIONS, functions: { block } }),
  ...(hasThread === false && { other: memoryKind({ initialState: () => 0, apply: () => 0 }) }),
};
const host = await startHost<typeof kinds>({ ...options, kinds, logger: SILENT });

const actions = {
  async lead(tenant: string) {
    const { node } = await host.open('shop', tenant);
    if ((await node.metrics()).state !== 'leader') {
      await node.transferLeadership(host.id);
    }
    return true;
  },
  block: async (tenant: string, ms: number) => (await host.open('shop', tenant)).get(sql`SELECT block(${ms})`),
  async write(tenant: string, durationMs: number, callerCount: number) {
    const startMs = nowMs();
    const database = await host.open('shop', tenant);
    let [count, longestMs] = [0, nowMs() - startMs];
    const write = async (): Promise<void> => {
      for (let sinceMs = nowMs(); sinceMs < startMs + durationMs; sinceMs = nowMs()) {
        await insert(database, 'a');
        [count, longestMs] = [count + 1, Math.max(longestMs, nowMs() - sinceMs)];
      }
    };
    await Promise.all(Array.from({ length: callerCount }, write));
    return { longestMs, perSecond: (1000 * count) / (nowMs() - startMs) };
  },
};
process.on('message', async ([name, ...args]: [string, ...unknown[]]) => {
  process.send?.(await Object(actions)[name](...args));
});
process.send?.('started');
