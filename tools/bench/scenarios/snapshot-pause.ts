/** Measures how long a snapshot of a large in-memory state blocks the event loop and delays proposals. */
import { PerformanceObserver } from 'node:perf_hooks';
import { type ConsensusConfig, type ConsensusNode, ConsensusNodeBuilder } from 'zlayer-consensus';
import { MemHub } from 'zlayer-consensus/network/memory';
import { MemStateMachine, MemStorage } from 'zlayer-consensus/storage/memory';
import { type Figure, plainFigure, type Target } from '../support/figure.ts';
import { Latencies } from '../support/load.ts';
import { repeat, type Scenario, type ScenarioSettings, timeMs } from '../support/scenario.ts';

const IN_FLIGHT = 16;
const KEYS_PER_FILL = 1000;
const ADDRESS = 'node-1:1';

/** Snapshots are built on demand only and purge the whole log, so a restart restores only the snapshot. */
const CONFIG: Partial<ConsensusConfig> = { snapshotLogsSinceLast: 0, maxInSnapshotLogToKeep: 0 };

/** The default heartbeat interval. A longer pause delays heartbeats. */
const HEARTBEAT: Target = { atMost: 200 };

interface Account {
  readonly number: number;
  readonly owner: string;
  readonly tags: readonly string[];
}

/** Writes the accounts `[fromNumber, toNumber)`. */
interface Fill {
  readonly fromNumber: number;
  readonly toNumber: number;
}

interface Pauses {
  readonly loopMs: number;
  /** The longest garbage collection. These pauses are included in `loopMs`. */
  readonly gcMs: number;
}

interface Run {
  readonly building: Pauses & { readonly megabytesPerSecond: number };
  readonly writing: Pauses & {
    readonly longestMs: number;
    readonly p50Ms: number;
    readonly p99Ms: number;
    readonly perSecond: number;
  };
  readonly restoring: Pauses & { readonly megabytesPerSecond: number };
}

async function* measure({ repeats, isQuick }: ScenarioSettings): AsyncGenerator<Figure, void> {
  const keys = isQuick ? 20_000 : 1_000_000;
  await runOnce(10_000);
  yield* figures(await repeat(repeats, () => runOnce(keys)));
}

function* figures(runs: readonly Run[]): Generator<Figure, void> {
  const each = (name: string, unit: string, select: (run: Run) => number, target: Target | null = null): Figure =>
    plainFigure(name, unit, runs.map(select), target);
  yield each('build', 'MB/s', ({ building }) => building.megabytesPerSecond);
  yield each('build, loop pause', 'ms', ({ building }) => building.loopMs, HEARTBEAT);
  yield each('build, GC pause', 'ms', ({ building }) => building.gcMs);
  yield {
    ...each('concurrent writes', 'ops/s', ({ writing }) => writing.perSecond),
    p50Ms: runs.map(({ writing }) => writing.p50Ms),
    p99Ms: runs.map(({ writing }) => writing.p99Ms),
  };
  yield each('concurrent writes, longest', 'ms', ({ writing }) => writing.longestMs, HEARTBEAT);
  yield each('concurrent writes, loop pause', 'ms', ({ writing }) => writing.loopMs, HEARTBEAT);
  yield each('restart', 'MB/s', ({ restoring }) => restoring.megabytesPerSecond);
  yield each('restart, loop pause', 'ms', ({ restoring }) => restoring.loopMs, HEARTBEAT);
  yield each('restart, GC pause', 'ms', ({ restoring }) => restoring.gcMs);
}

/** Builds one snapshot while idle and one under load, and then restarts from a snapshot. */
async function runOnce(keys: number): Promise<Run> {
  const storage = new MemStorage();
  const node = await start(storage);
  await node.bootstrap();
  for (let fromNumber = 0; fromNumber < keys; fromNumber += KEYS_PER_FILL) {
    await node.propose({ fromNumber, toNumber: Math.min(keys, fromNumber + KEYS_PER_FILL) });
  }
  const building = await build(node);
  await node.propose({ fromNumber: 0, toNumber: 1 });
  const writing = await buildUnderLoad(node, keys);
  const { index } = node.metrics().lastApplied;
  const { sizeBytes } = (await node.raft.trigger().snapshot()) ?? building;
  await node.shutdown();
  let restarted = node;
  const restored = await measurePauses(async () => {
    restarted = await start(storage);
    await restarted.wait().appliedIndexAtLeast(index);
  });
  await restarted.shutdown();
  return { building, writing, restoring: { ...restored, megabytesPerSecond: sizeBytes / 1000 / restored.elapsedMs } };
}

type Node = ConsensusNode<Fill, number>;

async function start(storage: MemStorage): Promise<Node> {
  const stateMachine = new MemStateMachine<Map<string, Account>, Fill, number>({
    initialState: () => new Map(),
    apply(state, { fromNumber, toNumber }) {
      for (let number = fromNumber; number < toNumber; number += 1) {
        state.set(`account ${number}`, { number, owner: `owner ${number % 1000}`, tags: ['some', 'tags'] });
      }
      return state.size;
    },
  });
  return await new ConsensusNodeBuilder<Fill, number>(1, ADDRESS)
    .withConfig(CONFIG)
    .buildWith(storage, stateMachine, new MemHub().network(ADDRESS));
}

async function build(node: Node): Promise<Run['building'] & { readonly sizeBytes: number }> {
  let sizeBytes = 0;
  const { elapsedMs, ...pauses } = await measurePauses(async () => {
    sizeBytes = (await node.raft.trigger().snapshot())?.sizeBytes ?? 0;
  });
  return { ...pauses, sizeBytes, megabytesPerSecond: sizeBytes / 1000 / elapsedMs };
}

/** Builds a snapshot while concurrent callers overwrite accounts. */
async function buildUnderLoad(node: Node, keys: number): Promise<Run['writing']> {
  const latencies = new Latencies();
  let [longestMs, isBuilt, number] = [0, false, 0];
  const caller = async (): Promise<void> => {
    while (!isBuilt) {
      number = (number + 1) % keys;
      const elapsedMs = await timeMs(() => node.propose({ fromNumber: number, toNumber: number + 1 }));
      latencies.record(elapsedMs);
      longestMs = Math.max(longestMs, elapsedMs);
    }
  };
  const { elapsedMs, ...pauses } = await measurePauses(async () => {
    const callers = Array.from({ length: IN_FLIGHT }, caller);
    await node.raft.trigger().snapshot();
    isBuilt = true;
    await Promise.all(callers);
  });
  return { ...pauses, longestMs, ...latencies.percentiles(), perSecond: (latencies.count / elapsedMs) * 1000 };
}

/** Measures the longest event loop pause and garbage collection during `run`. */
async function measurePauses(run: () => Promise<unknown>): Promise<Pauses & { readonly elapsedMs: number }> {
  let [gcMs, loopMs, isDone] = [0, 0, false];
  const collections = new PerformanceObserver((list) => {
    for (const { duration } of list.getEntries()) {
      gcMs = Math.max(gcMs, duration);
    }
  });
  collections.observe({ entryTypes: ['gc'] });
  let tickMs = performance.now();
  const onTick = (): void => {
    const nowMs = performance.now();
    loopMs = Math.max(loopMs, nowMs - tickMs);
    tickMs = nowMs;
    if (!isDone) {
      setImmediate(onTick);
    }
  };
  onTick();
  const elapsedMs = await timeMs(run);
  isDone = true;
  await new Promise<void>((resolve) => setImmediate(resolve));
  for (const { duration } of collections.takeRecords()) {
    gcMs = Math.max(gcMs, duration);
  }
  collections.disconnect();
  return { elapsedMs, loopMs, gcMs };
}

export const snapshotPause: Scenario = {
  name: 'snapshot-pause',
  title: `pauses during a snapshot of 10^6 small objects; one node in memory, ${IN_FLIGHT} writes in flight`,
  measure,
};
