/** Executes a schedule. Each nemesis runs its faults in sequence, and all nemeses run concurrently. */
import { setTimeout as sleep } from 'node:timers/promises';
import { drain } from '../groups/drain.ts';
import { foreign, power } from '../sqlite/faults.ts';
import { monotonicMs } from '../support/monotonic.ts';
import { clock } from './clock-faults.ts';
import { diskFull } from './disk-faults.ts';
import type { FaultName, PlannedFault } from './fault.ts';
import { membership } from './membership-faults.ts';
import type { FaultContext, Nemesis } from './nemesis.ts';
import { delay, hostile, loss, partition } from './network-faults.ts';
import { kill, neighbour, pause, restart } from './process-faults.ts';

const NEMESES: Readonly<Record<FaultName, Nemesis>> = {
  kill,
  pause,
  partition,
  delay,
  loss,
  'disk-full': diskFull,
  clock,
  membership,
  restart,
  hostile,
  neighbour,
  drain,
  power,
  foreign,
};

/** A fault that was injected. Times come from `monotonicMs`. */
export interface InjectedFault {
  readonly fault: PlannedFault;
  readonly what: string;
  readonly startMs: number;
  readonly endMs: number;
}

export interface FaultRunnerOptions {
  readonly schedule: readonly PlannedFault[];
  /** Aborting its signal ends the active faults and skips the remaining ones. */
  readonly context: FaultContext;
  readonly print: (line: string) => void;
}

export interface FaultsRun {
  /** Ordered by start time. */
  readonly faults: readonly InjectedFault[];
  /** An unexpected error, or `null`. It means that the harness failed or a node did not restart. */
  readonly failure: unknown;
}

/** The minimum pause between two faults of a nemesis. It lets the cluster recover even if the schedule runs late. */
const MIN_PAUSE_MS = 2000;

/**
 * Resolves when all nemeses have finished. An overdue fault starts after a short pause. The first unexpected error
 * stops all nemeses.
 */
export async function runFaults(options: FaultRunnerOptions): Promise<FaultsRun> {
  const startMs = monotonicMs();
  const lanes = new Set(options.schedule.map(({ nemesis }) => nemesis));
  const failed = new AbortController();
  const signal = AbortSignal.any([options.context.signal, failed.signal]);
  const injected: InjectedFault[] = [];
  const results = await Promise.allSettled(
    [...lanes].map(async (nemesis) => {
      try {
        await runLane({ ...options, context: { ...options.context, signal }, nemesis, startMs, injected });
      } catch (error) {
        failed.abort();
        throw error;
      }
    }),
  );
  const rejected = results.find((result) => result.status === 'rejected');
  return { faults: injected.toSorted((a, b) => a.startMs - b.startMs), failure: rejected?.reason ?? null };
}

interface Lane extends FaultRunnerOptions {
  readonly nemesis: FaultName;
  readonly startMs: number;
  readonly injected: InjectedFault[];
}

async function runLane(lane: Lane): Promise<void> {
  const { schedule, nemesis, startMs } = lane;
  const { signal } = lane.context;
  let earliestMs = startMs;
  for (const fault of schedule.filter((planned) => planned.nemesis === nemesis)) {
    await pauseFor(Math.max(startMs + fault.atMs, earliestMs) - monotonicMs(), signal);
    if (signal.aborted) {
      return;
    }
    await inject(fault, lane);
    earliestMs = monotonicMs() + MIN_PAUSE_MS;
  }
}

async function inject(fault: PlannedFault, { context, print, injected }: Lane): Promise<void> {
  const startMs = monotonicMs();
  const ongoing = await NEMESES[fault.nemesis](fault, context);
  if (ongoing === null) {
    print(`${fault.nemesis}: skipped, no node is available`);
    return;
  }
  print(`${fault.nemesis}: ${ongoing.what}`);
  try {
    await pauseFor(fault.holdMs, context.signal);
  } finally {
    await ongoing.end();
    injected.push({ fault, what: ongoing.what, startMs, endMs: monotonicMs() });
  }
  print(`${fault.nemesis}: ended`);
}

async function pauseFor(ms: number, signal: AbortSignal): Promise<void> {
  if (ms <= 0 || signal.aborted) {
    return;
  }
  await sleep(ms, undefined, { signal }).catch(() => undefined);
}
