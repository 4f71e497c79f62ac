/** Runs a seed in this process, and summarizes its result. */
import process from 'node:process';
import { setImmediate } from 'node:timers/promises';
import { runSeed } from '../run/run-seed.ts';
import type { SimOptions, SimResult } from '../run/sim-options.ts';

/** Like `runSeed`, but reports an unhandled promise rejection as a crash. */
export async function runGuarded(options: SimOptions): Promise<SimResult> {
  const unhandled: unknown[] = [];
  const listen = (error: unknown): void => {
    unhandled.push(error);
  };
  process.on('unhandledRejection', listen);
  try {
    const result = await runSeed(options);
    // Node.js emits `unhandledRejection` only after the microtask queue has drained.
    await setImmediate();
    const [first] = unhandled;
    // An unhandled rejection is the likely cause of a liveness failure, so it takes precedence.
    if (first === undefined || !['ok', 'liveness'].includes(result.outcome)) {
      return result;
    }
    const message = `unhandled rejection: ${first instanceof Error ? first.stack : String(first)}`;
    return { ...result, outcome: 'crash', property: 'no unhandled rejections', message };
  } finally {
    process.off('unhandledRejection', listen);
  }
}

/** The part of a result that is small enough to send between processes. */
export interface SeedSummary extends Omit<SimResult, 'schedule' | 'history' | 'linearizability'> {
  readonly faults: number;
  /** True if the linearizability check ran and reached its limits. */
  readonly isUndecided?: boolean;
  /** The CPU time of the run, if a worker has measured it. */
  readonly cpuMs?: number;
}

export function summaryOf({ schedule, history: _history, linearizability, ...rest }: SimResult): SeedSummary {
  return { ...rest, faults: schedule.length, isUndecided: linearizability?.verdict === 'undecided' };
}
