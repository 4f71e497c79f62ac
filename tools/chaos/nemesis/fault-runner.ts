/** Executes a schedule. Each nemesis runs its faults in sequence, and all nemeses run concurrently. */
import { setTimeout as delay } from 'node:timers/promises';
import { monotonicMs } from '../support/monotonic.ts';
import type { FaultName, PlannedFault } from './fault.ts';
import { NEMESES } from './nemeses.ts';
import type { World } from './world.ts';

/** A fault that was injected. Times come from `monotonicMs`. */
export interface InflictedFault {
  readonly fault: PlannedFault;
  readonly what: string;
  readonly startMs: number;
  readonly endMs: number;
}

export interface FaultRunnerOptions {
  readonly schedule: readonly PlannedFault[];
  /** Aborting its signal ends the active faults and skips the remaining ones. */
  readonly world: World;
  readonly say: (line: string) => void;
}

export interface FaultsRun {
  /** Ordered by start time. */
  readonly faults: readonly InflictedFault[];
  /** An unexpected error, or `null`. It means that the harness failed or a node did not restart. */
  readonly failure: unknown;
}

/** The minimum pause between two faults of a nemesis. It lets the cluster recover even if the schedule runs late. */
const CALM_MS = 2000;

/**
 * Resolves when all nemeses have finished. An overdue fault starts after a short pause. The first unexpected error
 * stops all nemeses.
 */
export async function runFaults(options: FaultRunnerOptions): Promise<FaultsRun> {
  const startMs = monotonicMs();
  const lanes = new Set(options.schedule.map(({ nemesis }) => nemesis));
  const failed = new AbortController();
  const signal = AbortSignal.any([options.world.signal, failed.signal]);
  const inflicted: InflictedFault[] = [];
  const results = await Promise.allSettled(
    [...lanes].map(async (nemesis) => {
      try {
        await runLane({ ...options, world: { ...options.world, signal }, nemesis, startMs, inflicted });
      } catch (error) {
        failed.abort();
        throw error;
      }
    }),
  );
  const broken = results.find((result) => result.status === 'rejected');
  return { faults: inflicted.toSorted((a, b) => a.startMs - b.startMs), failure: broken?.reason ?? null };
}

interface Lane extends FaultRunnerOptions {
  readonly nemesis: FaultName;
  readonly startMs: number;
  readonly inflicted: InflictedFault[];
}

async function runLane(lane: Lane): Promise<void> {
  const { schedule, nemesis, startMs } = lane;
  const { signal } = lane.world;
  let earliestMs = startMs;
  for (const fault of schedule.filter((planned) => planned.nemesis === nemesis)) {
    await pauseFor(Math.max(startMs + fault.atMs, earliestMs) - monotonicMs(), signal);
    if (signal.aborted) {
      return;
    }
    await inflict(fault, lane);
    earliestMs = monotonicMs() + CALM_MS;
  }
}

async function inflict(fault: PlannedFault, { world, say, inflicted }: Lane): Promise<void> {
  const startMs = monotonicMs();
  const ongoing = await NEMESES[fault.nemesis](fault, world);
  if (ongoing === null) {
    say(`${fault.nemesis}: skipped, no node is available`);
    return;
  }
  say(`${fault.nemesis}: ${ongoing.what}`);
  try {
    await pauseFor(fault.holdMs, world.signal);
  } finally {
    await ongoing.end();
    inflicted.push({ fault, what: ongoing.what, startMs, endMs: monotonicMs() });
  }
  say(`${fault.nemesis}: ended`);
}

async function pauseFor(ms: number, signal: AbortSignal): Promise<void> {
  if (ms <= 0 || signal.aborted) {
    return;
  }
  await delay(ms, undefined, { signal }).catch(() => undefined);
}
