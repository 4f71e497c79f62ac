/** Runs the unmodified library on every seed that was used against a mutant. All of them must pass. */
import { inParallel } from '../shared/in-parallel.ts';
import { WorkerPool } from '../shared/worker-pool.ts';
import type { SeedSummary } from '../simulator/cli/run-guarded.ts';
import { SEED_WORKERS } from '../simulator/cli/run-seeds.ts';
import type { SeedCommands } from '../simulator/cli/worker.ts';
import type { HuntResult } from './hunt.ts';
import type { SeedOptions } from './mutant.ts';

export interface BaselineRun {
  readonly options: SeedOptions;
  readonly seed: number;
}

export interface BaselineFailure extends BaselineRun {
  readonly summary: SeedSummary;
}

/** Returns the distinct runs that the searches used. */
export function baselineRuns(results: readonly Pick<HuntResult, 'mutant' | 'seeds'>[]): readonly BaselineRun[] {
  const runs = new Map<string, BaselineRun>();
  for (const { mutant, seeds } of results) {
    const options = mutant.options ?? {};
    for (const seed of seeds) {
      runs.set(`${JSON.stringify(options)} ${seed}`, { options, seed });
    }
  }
  return [...runs.values()];
}

/**
 * Resolves with the runs that failed.
 *
 * @throws Error if a seed cannot be run.
 */
export async function runBaseline(
  runs: readonly BaselineRun[],
  workers: number,
  onRun: (done: number) => void,
): Promise<readonly BaselineFailure[]> {
  const failures: BaselineFailure[] = [];
  let done = 0;
  const pool = new WorkerPool<SeedCommands>(SEED_WORKERS);
  try {
    await inParallel(runs, workers, async ({ options, seed }) => {
      const summary = await pool.call('run', { ...options, seed });
      if (summary.outcome !== 'ok') {
        failures.push({ options, seed, summary });
      }
      done += 1;
      onRun(done);
    });
  } finally {
    pool.close();
  }
  return failures;
}
