/** Measures what `zlayer-consensus/app` costs: a typed command against a plain `propose`, and its timers. */
import { monitorEventLoopDelay } from 'node:perf_hooks';
import { setTimeout } from 'node:timers/promises';
import { ConsensusNodeBuilder } from 'zlayer-consensus';
import { appBuilder, type NodeApp } from 'zlayer-consensus/app';
import { MemHub } from 'zlayer-consensus/network/memory';
import { MemStorage } from 'zlayer-consensus/storage/memory';
import { percentile } from '../../shared/percentile.ts';
import { type Figure, plainFigure, summarize } from '../support/figure.ts';
import { type KvRequest, requestSource } from '../support/key-value.ts';
import { runLoad } from '../support/load.ts';
import { MemCluster } from '../support/mem-cluster.ts';
import { chosenCases, repeat, type Scenario, type ScenarioSettings } from '../support/scenario.ts';

const IN_FLIGHT = 256;
/** Many pairs of short runs, so that background load affects both runs of a pair equally. */
const PAIRS = 20;
const CONFIG = { maxQueueDelayMs: 10_000 };

/** Starts nodes in memory. The first is the leader. */
async function startCluster<View, Api>(app: NodeApp<View, Api>, size = 3) {
  const hub = new MemHub();
  const start = async (id: number) => {
    const { stateMachine, attach } = app.instantiate();
    const builder = new ConsensusNodeBuilder(id, `node-${id}:1`).withConfig(CONFIG);
    return attach(await builder.buildWith(new MemStorage(), stateMachine, hub.network(`node-${id}:1`)));
  };
  const leader = await start(1);
  const others = await Promise.all(Array.from({ length: size - 1 }, (_, at) => start(at + 2)));
  await leader.bootstrap();
  for (const { nodeId, address } of others) {
    await leader.addVoter(nodeId, address);
  }
  return { leader, close: () => Promise.all([leader, ...others].map((node) => node.shutdown())) };
}

async function* measureCommands({ repeats, isQuick }: ScenarioSettings): AsyncGenerator<Figure, void> {
  const { command, define } = appBuilder(() => new Map<string, string>());
  const put = command({ run: (state, { key, value }: KvRequest) => state.set(key, value).size });
  const typed = await startCluster(define({ commands: { put } }));
  const plain = await MemCluster.open({ size: 3, config: CONFIG });
  const { node } = plain.leader();
  const nextRequest = requestSource(256);
  const cpuUs = async (write: (request: KvRequest) => Promise<unknown>): Promise<number> =>
    (await runLoad(() => write(nextRequest()), { inFlight: IN_FLIGHT, length: { operations: isQuick ? 512 : 4096 } }))
      .cpuUs;
  // A plain `apply` with more than one kind of request needs a field that names it, as a command has.
  const named = ({ key, value }: KvRequest) => ({ type: 'put', key, value });
  const baselines = [
    ['propose with a type field', (request: KvRequest) => node.propose(named(request)), { atMost: 1.1 }],
    ['propose without one', (request: KvRequest) => node.propose(request), null],
  ] as const;
  for (const [name, propose, target] of baselines) {
    const ratios = await repeat(repeats + 1, async () => {
      const pairs: number[] = [];
      for (let pair = 0; pair < PAIRS; pair += 1) {
        // Alternate the order within a pair.
        const early = pair % 2 === 0 ? await cpuUs(propose) : null;
        pairs.push((await cpuUs(typed.leader.commands.put)) / (early ?? (await cpuUs(propose))));
      }
      return summarize(pairs).median;
    });
    // The first repeat warms up the JIT compiler.
    yield plainFigure(`CPU of a command / ${name}`, 'x', ratios.slice(1), target);
  }
  await Promise.all([typed.close(), plain.close()]);
}

/** Starts a cluster whose timers are one millisecond apart. */
async function startTimers(size: number) {
  /** By the wall clock at which the first node, normally the leader, applies each timer. */
  const latenessMs = new Map<number, number>();
  const { command, define } = appBuilder(() => ({}));
  const ring = command({
    run: (_state, id: number, { timer }) =>
      void latenessMs.set(id, latenessMs.get(id) ?? Date.now() - (timer?.atMs ?? 0)),
  });
  const set = command({
    run(_state, { first, count, afterMs }: { first: number; count: number; afterMs: number }, { schedule }) {
      for (let at = 0; at < count; at += 1) {
        schedule(`timer-${first + at}`, ring, first + at, { afterMs: afterMs + at });
      }
    },
  });
  const { leader, close } = await startCluster(define({ commands: { set }, internalCommands: { ring } }), size);
  const p99LatenessMs = async (count: number): Promise<number> => {
    const first = leader.metrics().app?.pendingTimers ?? 0;
    const skewBeforeMs = leader.metrics().clockSkewMs;
    latenessMs.clear();
    await leader.commands.set({ first, count, afterMs: 200 });
    await leader.wait(60_000).metrics(({ app }) => app?.pendingTimers === first, 'the timers');
    // Timers follow the log's time, which can be ahead of the wall clock after a stall.
    const skewMs = Math.max(0, skewBeforeMs, leader.metrics().clockSkewMs);
    return percentile(Float64Array.from(latenessMs.values()).sort(), 0.99) + skewMs;
  };
  return { leader, close, p99LatenessMs };
}

async function* measureLateness({ repeats, isQuick }: ScenarioSettings): AsyncGenerator<Figure, void> {
  const { close, p99LatenessMs } = await startTimers(3);
  const p99s = await repeat(repeats, () => p99LatenessMs(isQuick ? 200 : 2000));
  yield plainFigure('p99 lateness at 1,000 timers a second', 'ms', p99s, { atMost: 20 });
  await close();
}

async function* measurePending({ repeats, isQuick }: ScenarioSettings): AsyncGenerator<Figure, void> {
  const [count, periodMs] = isQuick ? [10_000, 100] : [1_000_000, 1000];
  const { leader, close, p99LatenessMs } = await startTimers(1);
  const idleCpu = () =>
    repeat(repeats, async () => {
      const before = process.cpuUsage();
      await setTimeout(periodMs);
      const { user, system } = process.cpuUsage(before);
      return (user + system) / periodMs;
    });
  yield plainFigure('one node, idle CPU without timers', 'ms/s', await idleCpu());
  for (let first = 0; first < count; first += 1000) {
    await leader.commands.set({ first, count: 1000, afterMs: 86_400_000 + first });
  }
  // Lets the garbage collector finish.
  await setTimeout(periodMs);
  yield plainFigure(`one node, idle CPU with ${count} timers`, 'ms/s', await idleCpu());
  const p99s = await repeat(repeats, () => p99LatenessMs(periodMs));
  yield plainFigure('p99 lateness beside them', 'ms', p99s, { atMost: 20 });
  const delays = monitorEventLoopDelay({ resolution: 1 });
  delays.enable();
  await leader.raft.trigger().snapshot();
  delays.disable();
  yield plainFigure('longest pause during a snapshot of them', 'ms', [delays.max / 1e6]);
  await close();
}

const CASES = [
  { name: 'commands', measure: measureCommands },
  { name: 'lateness', measure: measureLateness },
  { name: 'pending', measure: measurePending },
];

export const application: Scenario = {
  name: 'application',
  title: `typed commands (${IN_FLIGHT} in flight) and timers; three nodes in one process, in memory`,
  async *measure(settings) {
    for (const { measure } of chosenCases(settings, CASES)) {
      yield* measure(settings);
    }
  },
};
