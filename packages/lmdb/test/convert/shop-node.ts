/** A node for move.slow.test.ts. It runs one of four programs, and answers calls from its parent process. */
import assert from 'node:assert/strict';
import { appendFileSync, existsSync } from 'node:fs';
import { join } from 'node:path';
import { type CommonNodeOptions, startNode } from 'zlayer-consensus';
import { type AppBuilder, appBuilder, reject } from 'zlayer-consensus/app';
import { SILENT } from '../../../consensus/test/support/cluster.ts';
import { LmdbStateMachine, lmdbApp, type StateReadTransaction, type StateTransaction } from '../../src/index.ts';

export interface ShopNodeOptions extends Pick<CommonNodeOptions, 'join'> {
  readonly program: 'memory-app' | 'lmdb-app' | 'memory-apply' | 'lmdb-apply';
  readonly id: number;
  readonly peers: string[];
  readonly directory: string;
  /** The folder with the files `mail-is-up` and `outside`, which stand for other systems. */
  readonly root: string;
  /** The process ends when it applies the request `window`. */
  readonly isFatal?: boolean;
  /** The node accepts no connections. */
  readonly isHidden?: boolean;
}

/** The state of the application is one table of counters. */
interface Counters<State> {
  add(state: State, key: string, by?: number): number;
  get(state: State, key: string): number;
  all(view: unknown): Iterable<readonly [string, number]>;
}

const options: ShopNodeOptions = JSON.parse(process.argv[2] ?? '');
const stateDirectory = join(options.directory, 'state');

function deliver(name: string, { key }: { readonly key: string }): void {
  if (!name.startsWith('tick') && !existsSync(join(options.root, 'mail-is-up'))) {
    throw new Error('mail is down');
  }
  appendFileSync(join(options.root, 'outside'), `${JSON.stringify([name, key])}\n`);
}

function shop<State, View>(builder: AppBuilder<State, View>, counters: Counters<State>, maxVersion: 2 | 3) {
  const { command, query, effect, define } = builder;
  const { add, get, all } = counters;
  const sent = command({ run: (state, { input }: { input: string }) => void add(state, `sent ${input}`) });
  const mail = effect({ run: deliver, onResult: sent, maxAttempts: 1e6, backoffMs: 200, maxBackoffMs: 200 });
  const fax = effect({ run: deliver, onResult: sent, maxAttempts: 1 });
  const ring = command({ run: (state, name: string) => void add(state, `rang ${name}`) });
  const tick = command({
    nextTime: (_input: null, afterMs) => (Math.floor(afterMs / 100) + 1) * 100,
    run(state, _input: null, { timer, emit }) {
      add(state, `tick ${timer?.atMs}`);
      emit(mail, `tick ${timer?.atMs}`);
    },
  });
  const commands = {
    order: command({
      run: (state, count: number) =>
        get(state, 'stock') < count ? reject({ code: 'SOLD_OUT' }) : add(state, 'stock', -count),
    }),
    add: command({ run: (state, [key, by]: [string, number]) => add(state, key, by) }),
    fail: command({ run: (state): number => assert.fail(`attempt ${add(state, 'failures')}`) }),
    alarm: command({
      run: (_state, [name, afterMs]: [string, number], { schedule }) => schedule(name, ring, name, { afterMs }),
    }),
    cron: command({ run: (_state, _input, { schedule }) => schedule('cron', tick, null, { recurring: true }) }),
    send: command({ run: (_state, _input, { emit }) => [emit(mail, 'letter'), emit(fax, 'fax')] }),
    version: command({ run: (_state, _input, { version }) => version }),
  };
  const migration = (version: number) => (state: State) => void add(state, `migration ${version}`);
  return define({
    commands,
    internalCommands: { ring, tick, sent },
    queries: { all: query({ run: (view) => Object.fromEntries(all(view)) }) },
    effects: { mail, fax },
    versions: { min: 1, max: maxVersion },
    migrations: { 2: migration(2), ...(maxVersion === 3 && { 3: migration(3) }) },
  });
}

const IN_MEMORY: Counters<Map<string, number>> = {
  get: (state, key) => state.get(key) ?? 0,
  add: (state, key, by = 1) => state.set(key, IN_MEMORY.get(state, key) + by).get(key) ?? 0,
  all: (state: Map<string, number>) => state,
};

const IN_LMDB: Counters<StateTransaction> = {
  get: (rows, key) => rows.table<string, number>('counts').get(key) ?? 0,
  add(rows, key, by = 1) {
    rows.table('counts').put(key, IN_LMDB.get(rows, key) + by);
    return IN_LMDB.get(rows, key);
  },
  all: (rows: StateReadTransaction) => rows.table<string, number>('counts').range(),
};

let checksum: (() => unknown) | undefined;

function start(): Promise<object> {
  const { id, peers, directory, isHidden, isFatal } = options;
  const address = peers[id - 1] ?? '';
  const hidden = isHidden === true && { listen: () => undefined, allowUnauthenticatedLoopback: true };
  const common = { id, address, peers, directory, join: options.join, logger: SILENT, ...hidden };
  switch (options.program) {
    case 'memory-app': {
      const builder = appBuilder(() => new Map<string, number>());
      return startNode({ ...common, app: shop(builder, IN_MEMORY, 2) });
    }
    case 'lmdb-app': {
      const builder = appBuilder<StateTransaction, StateReadTransaction>();
      const app = lmdbApp(shop(builder, IN_LMDB, 3), { directory: stateDirectory });
      const instantiate: typeof app.instantiate = (host) => {
        const instance = app.instantiate(host);
        checksum = () => instance.stateMachine.checksum?.();
        return instance;
      };
      return startNode({ ...common, app: { ...app, instantiate } });
    }
    case 'memory-apply':
      return startNode({
        ...common,
        // This state has the same field names as the one in which the library keeps an application.
        initialState: () => ({ state: 'open', tables: new Map<string, number>() }),
        apply({ tables }, name: string) {
          if (isFatal === true && name === 'window') {
            process.kill(process.pid, 'SIGKILL');
          }
          return IN_MEMORY.add(tables, name);
        },
      });
    case 'lmdb-apply': {
      const apply = (rows: StateTransaction, name: string): number => IN_LMDB.add(rows, name);
      return startNode({ ...common, stateMachine: new LmdbStateMachine({ directory: stateDirectory, apply }) });
    }
  }
}

process.on('disconnect', () => process.exit());
// The parent calls methods by name.
const node = Object(await start());
const ownCalls: Readonly<Record<string, () => unknown>> = {
  checksum: () => checksum?.(),
  settle: () => node.read(() => null),
};

function call(path: string, values: readonly unknown[]): unknown {
  const [first = '', second] = path.split('.');
  const own = ownCalls[path];
  if (own !== undefined) {
    return own();
  }
  return second === undefined ? node[first](...values) : node[first][second](...values);
}

process.on('message', async ([path, ...values]: [string, ...unknown[]]) => {
  try {
    const value = await call(path, values);
    process.send?.({ value: Object(value).ok === true ? Object(value).value : value });
  } catch (error) {
    process.send?.({ value: { thrown: Object(error).code, message: Object(error).message } });
  }
});
process.send?.({});
