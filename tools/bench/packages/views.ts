/** What the views of a state in memory cost: each command and query with its default, and with its opt-out. */
// biome-ignore-all lint/suspicious/noExplicitAny: each case has its own state

import { appBuilder } from '../../../packages/consensus/src/app/builder.ts';
import { PROTOCOL_MAX } from '../../../packages/consensus/src/base/ports/network.ts';
import type { Commands } from '../../../packages/consensus/src/base/ports/state-machine.ts';
import { NO_MEMBERSHIP } from '../../../packages/consensus/src/core/membership/membership.ts';
import { copyOfResult } from '../../../packages/consensus/src/data/copy-data.ts';
import { Journal, readUnguarded } from '../../../packages/consensus/src/journal/journal.ts';
import { plainFigure } from '../support/figure.ts';
import { alternate, chosenCases, type Scenario } from '../support/scenario.ts';

interface Case {
  readonly name: string;
  /** The number of calls in one round. */
  readonly count: number;
  readonly initialState: () => object;
  readonly run: (state: any, number: number) => unknown;
}

const rows = (count: number) => Array.from({ length: count }, (_, id) => ({ id, cents: (id * 7919) % 1000 }));
const accounts = (count: number) => () => new Map(rows(count).map((row) => [row.id, row]));
const spread = (number: number, count: number): number => (number * 7919) % count;

function workers(): object {
  const worker = (id: number) => ({
    id,
    status: 'ready',
    capacity: { cpu: 100, memMb: 4096 },
    used: { cpu: 0, memMb: 0 },
  });
  return new Map(Array.from({ length: 1000 }, (_, id) => [id, worker(id)]));
}

/** Puts each of 1,000 containers on the emptiest worker. */
function place(all: Map<number, any>): void {
  const freeOf = ({ capacity, used }: any) => ({ cpu: capacity.cpu - used.cpu, memMb: capacity.memMb - used.memMb });
  for (let count = 0; count < 1000; count += 1) {
    let best: any;
    for (const each of all.values()) {
      const free = freeOf(each);
      if (each.status === 'ready' && free.cpu >= 1 && (best === undefined || free.cpu > freeOf(best).cpu)) {
        best = each;
      }
    }
    best.used.cpu += 1;
  }
}

const CASES: readonly Case[] = [
  { name: 'command: count', count: 200_000, initialState: () => ({ count: 0 }), run: (state) => ++state.count },
  {
    name: 'command: transfer between 100,000 accounts',
    count: 100_000,
    initialState: accounts(100_000),
    run(all, number) {
      all.get(spread(number, 100_000)).cents -= 1;
      all.get(spread(number + 1, 100_000)).cents += 1;
    },
  },
  {
    name: 'command: store a document of 22 objects',
    count: 10_000,
    initialState: () => new Map(),
    run: (documents, number) => void documents.set(number % 100, { id: number, lines: rows(20) }),
  },
  {
    name: 'command: sum 10,000 rows',
    count: 100,
    initialState: () => rows(10_000),
    run: (all) => all.reduce((sum: number, { cents }: any) => sum + cents, 0),
  },
  { name: 'command: place 1,000 containers on 1,000 workers', count: 1, initialState: workers, run: place },
  {
    name: 'command: set one byte of 1 MiB',
    count: 500,
    initialState: () => ({ bytes: new Uint8Array(2 ** 20) }),
    run: ({ bytes }, number) => void bytes.set([1], number),
  },
  {
    name: 'query: one of 100,000 accounts',
    count: 100_000,
    initialState: accounts(100_000),
    run: (all, number) => all.get(spread(number, 100_000)),
  },
  {
    name: 'query: sort 20,000 rows for a page of 50',
    count: 5,
    initialState: accounts(20_000),
    run: (all) => [...all.values()].sort((a, b) => a.cents - b.cents).slice(0, 50),
  },
];

/** Returns a function that makes one call, as a node does after the log or the read index. */
async function open({ name, initialState, run }: Case, hasViews: boolean): Promise<(number: number) => unknown> {
  // Each side gets its own copy of the function, so that the two share no type feedback in V8.
  const source = /^(\(|function )/.test(String(run)) ? String(run) : `function ${run}`;
  const own: Case['run'] = new Function('rows', 'spread', `/* ${hasViews} */ return ${source}`)(rows, spread);
  if (name.startsWith('query')) {
    const [state, journal] = [initialState(), new Journal(console.error)];
    return (number) => {
      const query = (view: object): unknown => own(view, number);
      return copyOfResult(journal.read(state, hasViews ? query : (view) => readUnguarded(view, query)));
    };
  }
  const { command, define } = appBuilder(initialState);
  const { stateMachine } = define({ commands: { run: command({ run: own }) } }).instantiate();
  await stateMachine.open({ nodeId: 1, clusterId: null, instanceId: 'bench', clusterName: 'bench' });
  const context = { logId: { term: 1, index: 1 }, timeMs: 0, version: 1, nonce: 0 };
  const queue: ReturnType<Commands<unknown, unknown>['next']>[] = [];
  const commands: Commands<unknown, unknown> = {
    applied: { lastApplied: context.logId, lastTimeMs: 0, membership: NO_MEMBERSHIP },
    clusterVersion: PROTOCOL_MAX,
    next: () => queue.pop() ?? null,
    respond(response) {
      if (Object(response)['error'] !== undefined) {
        throw Object(response)['error'];
      }
    },
    changedRecords: () => [],
    reportDifference: console.error,
  };
  return (input) => {
    queue.push({ request: { command: 'run', input, ...(!hasViews && { rollsBack: false }) }, context });
    return stateMachine.apply(commands);
  };
}

function cpuUsPerCall(call: (number: number) => unknown, count: number): number {
  const before = process.cpuUsage();
  for (let number = 0; number < count; number += 1) {
    call(number);
  }
  const { user, system } = process.cpuUsage(before);
  return (user + system) / count;
}

export const views: Scenario = {
  name: 'views',
  title: 'CPU time of typed commands and queries on one state in memory, without a log or a network',
  async *measure(settings) {
    for (const each of chosenCases(settings, CASES)) {
      const count = settings.isQuick ? Math.ceil(each.count / 100) : each.count;
      const sides = [await open(each, true), await open(each, false)];
      const rounds = await alternate(sides, settings.repeats + 2, async (call) => cpuUsPerCall(call, count));
      // The first two rounds warm up the compiler, and create the views.
      const [withViews = [], without = []] = rounds.map((all) => all.slice(2));
      yield plainFigure(`${each.name}: default`, 'µs', withViews);
      yield plainFigure(`${each.name}: opted out`, 'µs', without);
    }
  },
};
