/** Runs a seed in this process, and summarizes its result. */
import process from 'node:process';
import { setImmediate } from 'node:timers/promises';
import { runSeed } from '../run/run-seed.ts';
import type { SimCounts, SimOptions, SimOutcome, SimResult } from '../run/sim-options.ts';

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
    if (first === undefined || result.outcome !== 'ok') {
      return result;
    }
    const message = `unhandled rejection: ${first instanceof Error ? first.stack : String(first)}`;
    return { ...result, outcome: 'crash', property: 'no unhandled rejections', message };
  } finally {
    process.off('unhandledRejection', listen);
  }
}

/** The part of a result that is small enough to send between processes. */
export interface SeedSummary {
  readonly seed: number;
  readonly outcome: SimOutcome;
  readonly property: string | null;
  readonly message: string | null;
  readonly atMs: number;
  readonly hash: string;
  readonly steps: number;
  readonly nodes: number;
  readonly faults: number;
  readonly counts: SimCounts;
  readonly events?: SimResult['events'];
  /** True if the linearizability check ran and reached its limits. */
  readonly isUndecided?: boolean;
}

export function summaryOf(result: SimResult): SeedSummary {
  const { seed, outcome, property, message, atMs, hash, steps, settings, schedule, counts } = result;
  return {
    seed,
    outcome,
    property,
    message,
    atMs,
    hash,
    steps,
    nodes: settings.nodes,
    faults: schedule.length,
    counts,
    events: result.events,
    isUndecided: result.linearizability?.verdict === 'undecided',
  };
}
