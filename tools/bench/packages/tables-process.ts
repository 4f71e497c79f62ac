/** A node or a client of an application on declared tables, for the scenario `tables`. */
import { setTimeout as sleep } from 'node:timers/promises';
import type { AppNode } from 'zlayer-consensus/app';
import { ConsensusClient } from 'zlayer-consensus/client';
import { table, tableBuilder } from 'zlayer-consensus-lmdb';
import { z } from 'zod';
import { runLoad } from '../support/load.ts';
import { serveStore, startTables, TIMEOUT_MS } from './store-member.ts';
import { type Customer, customers, randomPageStart } from './tables-rows.ts';

/** `count` is the number of rows, timers or effects of each call. */
export type TablesWork = { readonly count: number } & (
  | { readonly kind: 'import'; readonly shop: number; readonly first: number }
  | { readonly kind: 'page'; readonly shop: number; readonly rows: number }
  | { readonly kind: 'timers' | 'effects' }
);

type Api = Pick<AppNode<typeof app>, 'commands' | 'queries'>;

const POLL_MS = 5;

const { command, query, effect, define } = tableBuilder({
  customers: table<Customer>().key('shop', 'id').index('email', ['shop', 'email']),
  pending: table<{ id: number; count: number }>().key('id'),
});

const row = z.object({ shop: z.int(), id: z.int(), email: z.email(), name: z.string().max(100), cents: z.int() });
const insert = command({
  input: z.array(row).max(1000),
  run(db, rows) {
    for (const each of rows) {
      db.customers.insert(each);
    }
  },
});
const page = query({
  input: z.object({ shop: z.int(), from: z.int(), limit: z.int() }),
  run: (db, { shop, from, limit }) => db.customers.page({ prefix: { shop }, from, limit }),
});

const finish = command({
  run(db, { input: id }: { input: number }) {
    db.pending.update({ id }, (batch) => {
      batch.count -= 1;
    });
  },
});
const notify = effect({ run: async (_id: number) => null, onResult: finish });
const begin = command({
  run(db, { kind, count }: { kind: 'timers' | 'effects'; count: number }, { logId: { index: id }, schedule, emit }) {
    db.pending.insert({ id, count });
    for (let at = 0; at < count; at += 1) {
      if (kind === 'timers') {
        schedule(`${id}/${at}`, finish, { input: id }, { afterMs: 1 });
      } else {
        emit(notify, id);
      }
    }
    return id;
  },
});
const pending = query({ run: (db, id: number) => db.pending.get({ id })?.count });

const app = define({
  commands: { insert, begin },
  internalCommands: { finish },
  queries: { page, pending },
  effects: { notify },
});

async function call({ commands, queries }: Api, work: TablesWork, number: number): Promise<void> {
  const { count } = work;
  if (work.kind === 'import') {
    const result = await commands.insert(customers(work.shop, work.first + number * count, count));
    if (!result.ok) {
      throw new Error(`an import was rejected with ${JSON.stringify(result)}`);
    }
  } else if (work.kind === 'page') {
    const { items } = await queries.page({ shop: work.shop, from: randomPageStart(work.rows, count), limit: count });
    if (items.length !== count) {
      throw new Error(`a page has ${items.length} rows`);
    }
  } else {
    const { value: id } = await commands.begin(work);
    while ((await queries.pending(id)) !== 0) {
      await sleep(POLL_MS);
    }
  }
}

serveStore<Api, TablesWork>({
  start: (options) => startTables(app, options),
  connect: (endpoints) => new ConsensusClient({ endpoints, timeoutMs: TIMEOUT_MS }).app<typeof app>(),
  load(api, work, load) {
    let calls = 0;
    return runLoad(() => call(api, work, calls++), load);
  },
});
