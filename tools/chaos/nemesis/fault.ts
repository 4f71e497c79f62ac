/** The kinds of faults, and the schedule, which is derived from the seed before the run starts. */
import { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';

export interface FaultKind {
  /** A short description for the help text and the report. */
  readonly title: string;
  /** The smallest cluster in which the fault is meaningful. */
  readonly minNodes: number;
  /** The only workload to which the fault applies. Default: all. */
  readonly workload?: 'groups' | 'sqlite';
  readonly variants: readonly string[];
  /** The minimum and maximum duration. */
  readonly holdMs: readonly [number, number];
  /** The minimum and maximum pause before the next fault of this kind. */
  readonly pauseMs: readonly [number, number];
}

export type FaultName =
  | 'kill'
  | 'pause'
  | 'partition'
  | 'delay'
  | 'loss'
  | 'disk-full'
  | 'clock'
  | 'membership'
  | 'restart'
  | 'hostile'
  | 'neighbour'
  | 'drain'
  | 'power'
  | 'foreign';

export const FAULTS: Readonly<Record<FaultName, FaultKind>> = {
  kill: {
    title: 'kill -9: one node, a minority, a majority or all',
    minNodes: 1,
    variants: ['one', 'leader', 'minority', 'majority', 'all'],
    holdMs: [300, 4000],
    pauseMs: [3000, 6000],
  },
  pause: {
    title: 'SIGSTOP for longer than an election timeout, then SIGCONT',
    minNodes: 1,
    variants: ['leader', 'one', 'minority'],
    holdMs: [1500, 4500],
    pauseMs: [3000, 5000],
  },
  partition: {
    title: 'network partitions, including one-way and partial ones',
    minNodes: 2,
    variants: ['leader', 'halves', 'deaf', 'mute', 'bridge', 'ring', 'unplugged'],
    holdMs: [2000, 7000],
    pauseMs: [3000, 5000],
  },
  delay: {
    title: 'added latency between nodes',
    minNodes: 2,
    variants: ['all', 'leader', 'some'],
    holdMs: [3000, 8000],
    pauseMs: [2000, 4000],
  },
  loss: {
    title: 'stalled and reset connections',
    minNodes: 2,
    variants: ['all', 'leader', 'some'],
    holdMs: [3000, 8000],
    pauseMs: [2000, 4000],
  },
  'disk-full': {
    title: 'full disk: the node stops, and restarts once space is freed',
    minNodes: 1,
    variants: ['one', 'leader', 'minority'],
    holdMs: [500, 3000],
    pauseMs: [5000, 9000],
  },
  clock: {
    title: 'wall clock jumps, using libfaketime',
    minNodes: 1,
    variants: ['leader', 'one', 'minority', 'all'],
    holdMs: [2000, 6000],
    pauseMs: [1000, 3000],
  },
  membership: {
    title: 'node replacement, demotion and promotion; leadership transfer',
    minNodes: 3,
    variants: ['replace', 'replace-leader', 'demote', 'transfer'],
    holdMs: [500, 3000],
    pauseMs: [2000, 5000],
  },
  restart: {
    title: 'graceful rolling restarts',
    minNodes: 1,
    variants: ['rolling'],
    holdMs: [0, 500],
    pauseMs: [4000, 8000],
  },
  hostile: {
    title: 'mutated messages with valid checksums from a non-member, singly and in floods',
    minNodes: 1,
    variants: ['all', 'leader'],
    holdMs: [5000, 10_000],
    pauseMs: [3000, 6000],
  },
  neighbour: {
    title: "a busy application in the node's process: a full thread pool, stuck lookups, or a blocked event loop",
    minNodes: 1,
    variants: ['pool', 'lookups', 'event-loop'],
    holdMs: [2000, 9000],
    pauseMs: [1000, 3000],
  },
  drain: {
    title: 'groups: one host after another is drained, so that replicas keep moving',
    minNodes: 4,
    workload: 'groups',
    variants: ['one'],
    holdMs: [0, 1000],
    pauseMs: [1000, 2000],
  },
  power: {
    title: 'sqlite: kill -9, also inside a transaction, and a torn WAL',
    minNodes: 1,
    workload: 'sqlite',
    variants: ['one', 'leader', 'transaction', 'all'],
    holdMs: [300, 3000],
    pauseMs: [2000, 4000],
  },
  foreign: {
    title: 'sqlite: the sqlite3 program writes to the file of a running or stopped node',
    minNodes: 3,
    workload: 'sqlite',
    variants: ['running', 'stopped'],
    holdMs: [300, 1000],
    pauseMs: [3000, 6000],
  },
};

/** The faults that `all` selects. Safe: the keys of `FAULTS` are the fault names. */
export const DEFAULT_FAULTS: readonly FaultName[] = Object.keys(FAULTS) as FaultName[];

/** A scheduled fault. Its victims also depend on which node is leader and which nodes are up when it starts. */
export interface PlannedFault {
  readonly nemesis: FaultName;
  /** The start time, relative to the start of the fault phase. */
  readonly atMs: number;
  readonly holdMs: number;
  readonly variant: string;
  /** All slots, in the order in which they are considered as victims. */
  readonly order: readonly number[];
  /** From 0 to 1. Sets the severity, and decides random choices such as whether to target the leader. */
  readonly strength: number;
}

export interface ScheduleOptions {
  readonly seed: number;
  readonly seconds: number;
  readonly nodes: number;
  readonly nemeses: readonly FaultName[];
}

/** The delay before the first fault. */
const QUIET_START_MS = 1000;

/** Each additional nemesis lengthens all pauses by this fraction, so that the cluster progresses between faults. */
const PAUSE_STRETCH_PER_NEMESIS = 0.35;

/**
 * Returns the faults in time order. Each nemesis has its own random stream, and cycles through all its variants before
 * it repeats one.
 */
export function makeSchedule(options: ScheduleOptions): readonly PlannedFault[] {
  return options.nemeses.flatMap((nemesis) => planOf(nemesis, options)).sort((a, b) => a.atMs - b.atMs);
}

function planOf(nemesis: FaultName, { seed, seconds, nodes, nemeses }: ScheduleOptions): readonly PlannedFault[] {
  const random = new SeededRandom(seed).fork(`faults of ${nemesis}`);
  const { variants, holdMs, pauseMs } = FAULTS[nemesis];
  const stretch = 1 + PAUSE_STRETCH_PER_NEMESIS * (nemeses.length - 1);
  const slots = Array.from({ length: nodes }, (_, slot) => slot);
  const plan: PlannedFault[] = [];
  let left: readonly string[] = [];
  let atMs = QUIET_START_MS + (nemeses.length > 1 ? Math.round(random.integer(...pauseMs) * random.next() * 2) : 0);
  while (atMs < seconds * 1000) {
    if (left.length === 0) {
      left = random.shuffle(variants);
    }
    const [variant = '', ...others] = left;
    left = others;
    const fault: PlannedFault = {
      nemesis,
      atMs,
      holdMs: random.integer(...holdMs),
      variant,
      order: random.shuffle(slots),
      strength: Math.round(random.next() * 100) / 100,
    };
    plan.push(fault);
    atMs += fault.holdMs + Math.round(random.integer(...pauseMs) * stretch);
  }
  return plan;
}

/** Formats a fault as one line of `--plan` output. */
export function describeFault({ nemesis, atMs, holdMs, variant, order, strength }: PlannedFault): string {
  const when = `${(atMs / 1000).toFixed(1).padStart(7)} s`;
  const how = `${nemesis.padEnd(11)}${variant.padEnd(15)}${String(holdMs).padStart(6)} ms`;
  return `${when}  ${how}  order ${order.map((slot) => slot + 1).join(' ')}  strength ${strength.toFixed(2)}`;
}
