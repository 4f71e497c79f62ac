/** Runs both lines of each pair in "Common mistakes" of the guide, and in "Further mistakes" of the reference. */
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { compileFunction } from 'node:vm';
import { startNode } from 'zlayer-consensus';
import { appBuilder, type NodeApp, reject } from 'zlayer-consensus/app';
import { SILENT_LOGGER } from 'zlayer-consensus/toolkit';
import { openFixture } from '../../packages/lmdb/test/state/transaction-fixture.ts';
import { freeAddresses } from '../support/free-addresses.ts';
import { findCodeBlocks, findSections, readRepositoryFile } from './markdown.ts';

interface Shop {
  stock: number;
  plan: object;
  orders: string[];
  saved?: string[];
}

const FREE_PLAN = { name: 'free' };
const builder = appBuilder((): Shop => ({ stock: 5, plan: FREE_PLAN, orders: [] }));
const { command, query, define } = builder;
const sell = command({ run: (shop): unknown => --shop.stock });
const stockOf = query({ run: (shop) => shop.stock });
const appOf = (run = sell) => define({ commands: { sell: run } });

/** Evaluates a line of the page with these further variables, and returns its value. */
type Line = <Value = typeof sell>(variables?: object) => Value;

async function nodeOptions<Api>(app: NodeApp<Shop, Api>) {
  const peers = await freeAddresses(1);
  return { id: 1, address: peers.join(), peers, directory: null, logger: SILENT_LOGGER, app };
}

async function start<Api>(t: TestContext, app: NodeApp<Shop, Api>) {
  const node = await startNode(await nodeOptions(app));
  t.after(() => node.shutdown());
  return node;
}

/** Runs a command once on a new real node. */
async function call(t: TestContext, run: typeof sell) {
  const node = await start(t, appOf(run));
  return { ...(await node.commands.sell()), stock: await node.read(({ stock }) => stock) };
}

interface Pair {
  readonly title: string;
  /** What `observe` returns for the wrong line, and for the right one. */
  readonly outcomes: readonly [wrong: unknown, right: unknown];
  observe(line: Line, t: TestContext): Promise<unknown>;
}

/** In the order of the pages. */
const PAIRS: readonly Pair[] = [
  {
    title: 'an async check always passes',
    outcomes: [true, false],
    observe: async (line, t) =>
      (await call(t, line({ isOpen: () => false, isOpenAsync: async () => false, post: () => 5 }))).ok,
  },
  { title: 'only reject rejects', outcomes: [true, false], observe: async (line, t) => (await call(t, line())).ok },
  { title: 'a returned state is ignored', outcomes: [5, 0], observe: async (line, t) => (await call(t, line())).stock },
  {
    title: 'two states share a stored constant',
    outcomes: [2, 1],
    async observe(line, t) {
      // In development, a rehearsal refuses the wrong line.
      const { env } = process;
      t.after(() => Object.assign(process, { env }));
      process.env = { ...env, NODE_ENV: 'production' };
      const add = line({ EMPTY_CART: { items: [] } });
      await call(t, add);
      return (await call(t, add)).value;
    },
  },
  {
    title: 'the state holds a copy of a constant',
    outcomes: [false, true],
    observe: async (line, t) => (await call(t, line({ FREE_PLAN }))).value,
  },
  {
    title: 'an assignment does not copy',
    outcomes: [['pen'], []],
    async observe(line, t) {
      const save = line();
      const order = command({ run: (shop) => shop.orders.push('pen') });
      const node = await start(t, define({ commands: { save, order } }));
      await node.commands.save();
      await node.commands.order();
      return await node.read(({ saved }) => saved);
    },
  },
  {
    title: 'a memoized selector keeps its first result',
    outcomes: [5, 4],
    async observe(line, t) {
      const results = new WeakMap<Shop, number>();
      const memoize = (select: (shop: Shop) => number) => (shop: Shop) =>
        results.set(shop, results.get(shop) ?? select(shop)).get(shop);
      const node = await start(
        t,
        define({ commands: { sell }, queries: { stock: line<typeof stockOf>({ memoize }) } }),
      );
      await node.queries.stock();
      await node.commands.sell();
      return await node.queries.stock();
    },
  },
  {
    title: 'a value from LMDB is a copy',
    outcomes: [{ sold: 0 }, { sold: 1 }],
    async observe(line, t) {
      return await (await openFixture(t)).apply((rows) => {
        const table = rows.table('items');
        table.put('pen', { sold: 0 });
        line({ table });
        return table.get('pen');
      });
    },
  },
];

const blocks = ['docs/guide/applications.md', 'docs/reference/commands.md']
  .flatMap((path) => findSections(readRepositoryFile(path), 2))
  .filter(({ heading }) => heading.endsWith(' mistakes'))
  .flatMap(({ text }) => findCodeBlocks(text));

function lineOf(code: string): Line {
  return (variables) => {
    const scope = { ...builder, assert, reject, ...variables };
    return compileFunction(`return ${code}`, Object.keys(scope))(...Object.values(scope));
  };
}

test('every pair of the page has a test', () => {
  assert.equal(blocks.length, PAIRS.length);
});

for (const [position, { title, outcomes, observe }] of PAIRS.entries()) {
  test(title, async (t) => {
    const [, wrong = '', right = ''] = /^(.+) \/\/ wrong\n(.+) \/\/ right\n$/.exec(blocks[position]?.code ?? '') ?? [];
    assert.deepEqual([await observe(lineOf(wrong), t), await observe(lineOf(right), t)], outcomes);
  });
}
