/** Runs one mutant on successive seeds until the simulator catches it. */
import { performance } from 'node:perf_hooks';
import { WorkerPool } from '../shared/worker-pool.ts';
import type { SeedSummary } from '../simulator/cli/run-guarded.ts';
import { SEED_WORKERS } from '../simulator/cli/run-seeds.ts';
import type { SeedCommands } from '../simulator/cli/worker.ts';
import { countsAsCaught, type Mutant } from './mutant.ts';

export interface HuntOptions {
  /** The seeds to run, in order. */
  readonly seeds: readonly number[];
  /** Called after each seed. */
  readonly onSeed: (mutant: Mutant, summary: SeedSummary) => void;
}

export interface HuntResult {
  readonly mutant: Mutant;
  /** The run that caught the mutant, or `null`. */
  readonly caught: SeedSummary | null;
  /** The seeds that were run, including the one that caught it. */
  readonly seeds: readonly number[];
  readonly seconds: number;
  /** CPU time, excluding process startup. */
  readonly cpuSeconds: number;
}

/** @throws Error if the patched sources cannot be loaded, or a seed cannot be run. */
export async function hunt(mutant: Mutant, { seeds, onSeed }: HuntOptions): Promise<HuntResult> {
  const startedMs = performance.now();
  const program = new URL('./worker.ts', import.meta.url);
  const runner = new WorkerPool<SeedCommands>({ ...SEED_WORKERS, program, args: [JSON.stringify(mutant.patches)] });
  const run: number[] = [];
  let cpuMs = 0;
  let caught: SeedSummary | null = null;
  try {
    for (const seed of seeds) {
      const summary = await runner.call('run', { ...mutant.options, seed });
      run.push(seed);
      cpuMs += summary.cpuMs;
      onSeed(mutant, summary);
      if (!countsAsCaught(mutant, summary.outcome)) {
        continue;
      }
      caught = summary;
      break;
    }
  } finally {
    runner.close();
  }
  return { mutant, caught, seeds: run, seconds: (performance.now() - startedMs) / 1000, cpuSeconds: cpuMs / 1000 };
}
