/** The kinds of faults, and the schedule, which is derived from the seed before the run starts. */

export interface FaultKind {
  /** A short description for the help text and the report. */
  readonly title: string;
  /** The smallest cluster in which the fault is meaningful. */
  readonly minNodes: number;
  readonly variants: readonly string[];
  /** The minimum and maximum duration. */
  readonly holdMs: readonly [number, number];
  /** The minimum and maximum pause before the next fault of this kind. */
  readonly calmMs: readonly [number, number];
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
  | 'hostile';

export const FAULTS: Readonly<Record<FaultName, FaultKind>> = {
  kill: {
    title: 'kill -9: one node, a minority, a majority or all',
    minNodes: 1,
    variants: ['one', 'leader', 'minority', 'majority', 'all'],
    holdMs: [300, 4000],
    calmMs: [3000, 6000],
  },
  pause: {
    title: 'SIGSTOP for longer than an election timeout, then SIGCONT',
    minNodes: 1,
    variants: ['leader', 'one', 'minority'],
    holdMs: [1500, 4500],
    calmMs: [3000, 5000],
  },
  partition: {
    title: 'network partitions, including one-way and partial ones',
    minNodes: 2,
    variants: ['leader', 'halves', 'deaf', 'mute', 'bridge', 'ring', 'unplugged'],
    holdMs: [2000, 7000],
    calmMs: [3000, 5000],
  },
  delay: {
    title: 'added latency between nodes',
    minNodes: 2,
    variants: ['all', 'leader', 'some'],
    holdMs: [3000, 8000],
    calmMs: [2000, 4000],
  },
  loss: {
    title: 'stalled and reset connections',
    minNodes: 2,
    variants: ['all', 'leader', 'some'],
    holdMs: [3000, 8000],
    calmMs: [2000, 4000],
  },
  'disk-full': {
    title: 'full disk: the node stops, and restarts once space is freed',
    minNodes: 1,
    variants: ['one', 'leader', 'minority'],
    holdMs: [500, 3000],
    calmMs: [5000, 9000],
  },
  clock: {
    title: 'wall clock jumps, using libfaketime',
    minNodes: 1,
    variants: ['leader', 'one', 'minority', 'all'],
    holdMs: [2000, 6000],
    calmMs: [1000, 3000],
  },
  membership: {
    title: 'node replacement, demotion and promotion; leadership transfer',
    minNodes: 3,
    variants: ['replace', 'replace-leader', 'demote', 'transfer'],
    holdMs: [500, 3000],
    calmMs: [2000, 5000],
  },
  restart: {
    title: 'graceful rolling restarts',
    minNodes: 1,
    variants: ['rolling'],
    holdMs: [0, 500],
    calmMs: [4000, 8000],
  },
  hostile: {
    title: 'mutated messages with valid checksums from a non-member, singly and in floods',
    minNodes: 1,
    variants: ['all', 'leader'],
    holdMs: [5000, 10_000],
    calmMs: [3000, 6000],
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
