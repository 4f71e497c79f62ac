/** The application of `version-8-data.ts`. Release 0.12.0 has recorded its data with it, so do not change what the commands do. */
import assert from 'node:assert/strict';
import { type ConsensusNode, startNode } from 'zlayer-consensus';
import { type AppBuilder, appBuilder, type OperatorApi } from 'zlayer-consensus/app';
import { type Database, table, tableBuilder } from 'zlayer-consensus-lmdb';
import { type Host, startHost } from 'zlayer-groups';
import { secretOf } from '../../packages/consensus/src/base/entry-secret.ts';
import { CENTURY_MS, callHost, operationsOf, type Running, type Settings } from './products.ts';

/** A node with a state in memory, a node with declared tables, and a host with a group. */
export const HOLDERS = ['memory', 'tables', 'host'] as const;
type Holder = (typeof HOLDERS)[number];
export type NodeHolder = Exclude<Holder, 'host'>;

/** The command `addLarge` exceeds this budget, but not the default one. */
export const BUDGET_BYTES = 50_000;

export interface AppOptions {
  /** Version 2 of the declared tables adds a field with a default, and an index on it. Default 2. */
  readonly version?: 1 | 2;
  readonly keyRetentionMs?: number;
  readonly maxChangeBytes?: number;
}

type Result<Value> = Promise<{ readonly value: Value }>;

/** The calls of a node or a group that runs the application. */
interface Calls extends OperatorApi {
  readonly commands: {
    /** Returns the index of its entry. */
    add(item: string, options?: { readonly idempotencyKey: string }): Result<number>;
    addLarge(item: string): Promise<unknown>;
    addRandom(prefix: string): Promise<unknown>;
    /** Sets a timer, and emits an effect. Each adds an item. */
    addLater(): Promise<unknown>;
    /** Starts a timer and three effects, whose commands throw until the item `repaired` exists. */
    startFailing(): Promise<unknown>;
    secret(): Result<string | null>;
  };
  readonly queries: { list(): Promise<string[]> };
}

export interface Items extends Calls, Pick<Running, 'backUp' | 'stop'> {}

export interface NodeItems extends Items {
  readonly node: Pick<ConsensusNode<unknown, unknown>, 'raft' | 'metrics'>;
}

interface ItemStore {
  add(state: object, name: string, padding?: string): void;
  /** Returns the items, sorted. */
  list(state: object): string[];
}

function defineApp(builder: AppBuilder<object, object>, store: ItemStore, options: AppOptions) {
  const { command, query, effect, define } = builder;
  const add = command({
    run(state, item: string, { logId }) {
      store.add(state, item);
      return logId.index;
    },
  });
  const failUnlessRepaired = (state: object, input: unknown): void => {
    if (!store.list(state).includes('repaired')) {
      throw new Error('not repaired');
    }
    store.add(state, JSON.stringify(input));
  };
  const [fail, refused] = [command({ run: failUnlessRepaired }), command({ run: failUnlessRepaired })];
  const addResult = command({ run: (state, { result }: { result: string }) => store.add(state, result) });
  const echo = (input: string): string => `result of ${input}`;
  const effects = {
    adding: effect({ run: echo, onResult: addResult }),
    succeeding: effect({ run: echo, onResult: fail }),
    unrecorded: effect({ run: echo, onResult: refused }),
    dying: effect({ run: (input: string) => assert.fail(input), maxAttempts: 1, onDead: fail }),
  };
  const commands = {
    add,
    addLarge: command({ run: (state, item: string) => store.add(state, item, ' '.repeat(BUDGET_BYTES)) }),
    addRandom: command({
      run: (state, prefix: string, { uuid, random }) =>
        store.add(state, `${prefix} ${uuid()} ${random()} ${Math.random()}`),
    }),
    addLater: command({
      run(_state, _input: undefined, { schedule, emit }) {
        schedule('later', add, 'timer', { afterMs: 1 });
        emit(effects.adding, 'effect');
      },
    }),
    startFailing: command({
      run(_state, _input: undefined, { schedule, emit }) {
        schedule('failing', fail, 'failing', { afterMs: 1 });
        emit(effects.succeeding, 'succeeding');
        emit(effects.unrecorded, 'unrecorded');
        emit(effects.dying, 'dying');
      },
    }),
    secret: command({ run: (_state, _input: undefined, context) => secretOf(context) }),
  };
  const { version: max = 2, keyRetentionMs = CENTURY_MS } = options;
  const definition = { commands, effects, internalCommands: { fail, refused, addResult }, keyRetentionMs };
  return define({ ...definition, queries: { list: query({ run: store.list }) }, versions: { min: 1, max } });
}

function appInMemory(options: AppOptions) {
  // Safe: the state is the set that `appBuilder` creates.
  const itemsOf = (state: object): Set<string> => state as Set<string>;
  const store: ItemStore = {
    add: (state, name) => void itemsOf(state).add(name),
    list: (state) => [...itemsOf(state)].sort(),
  };
  return defineApp(
    appBuilder((): object => new Set()),
    store,
    options,
  );
}

const FIRST_NOTES = table<{ name: string; padding: string; currency?: string }>().key('name');
const TABLES = {
  notes: FIRST_NOTES.field('currency', { sinceVersion: 2, default: 'EUR' }).index('currency', ['currency'], {
    sinceVersion: 2,
  }),
};

function appInTables(options: AppOptions) {
  const { version, maxChangeBytes } = options;
  // Safe: the state has these tables, and `list` is called only in version 2.
  const notesOf = (state: object) => (state as Database<typeof TABLES>).notes;
  const store: ItemStore = {
    add(state, name, padding = '') {
      notesOf(state).delete({ name });
      notesOf(state).insert({ name, padding });
    },
    list(state) {
      const rows = notesOf(state).range().toArray();
      const indexed = notesOf(state).by.currency.range({ prefix: { currency: 'EUR' } });
      assert.deepEqual(indexed.toArray(), rows);
      assert.deepEqual(new Set(rows.map(({ currency }) => currency)), new Set(['EUR']));
      assert.ok(rows.every((row) => notesOf(state).has(row)));
      return rows.map(({ name }) => name).sort();
    },
  };
  // The table `items` is that of the product `lmdb`, whose data the recording continues.
  const builder = tableBuilder(version === 1 ? { notes: FIRST_NOTES } : TABLES, {
    undeclared: ['items'],
    maxChangeBytes,
  });
  // Safe: see `notesOf`.
  return defineApp(builder as unknown as AppBuilder<object, object>, store, options);
}

export function appOf(holder: Holder, options: AppOptions = {}): ReturnType<typeof defineApp> {
  return holder === 'tables' ? appInTables(options) : appInMemory(options);
}

function callsOf({ commands, queries, timers, effects, deadLetters }: Calls): Calls {
  return { commands, queries, timers, effects, deadLetters };
}

/** The calls are those of the group with this key. */
export async function startItemsHost(settings: Settings, key = 'first'): Promise<Items & Pick<Host, 'status'>> {
  const host = await startHost({ ...settings, kinds: { items: appOf('host') }, replicationFactor: 1 });
  return {
    ...callsOf(host.group('items', key)),
    status: () => host.status(),
    backUp: () => callHost('backup', settings),
    stop: () => host.shutdown(),
  };
}

export async function startItems(holder: NodeHolder, settings: Settings, options: AppOptions = {}): Promise<NodeItems> {
  const node = await startNode({ ...settings, app: appOf(holder, options) });
  return { ...callsOf(node), ...operationsOf(node, settings), node };
}
