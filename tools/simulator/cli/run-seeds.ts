/** Runs many seeds in parallel worker processes. */
import { inParallel } from '../../shared/in-parallel.ts';
import { WorkerPool, type WorkerPoolOptions } from '../../shared/worker-pool.ts';
import type { SimOptions } from '../run/sim-options.ts';
import type { SeedSummary } from './run-guarded.ts';
import type { SeedCommands } from './worker.ts';

export interface RunSeedsOptions {
  readonly options: Omit<SimOptions, 'seed' | 'trace'>;
  readonly from: number;
  readonly seeds: number;
  readonly workers: number;
  /** Called for each seed, in order of completion. After it has returned false, no further seed starts. */
  readonly onSeed: (summary: SeedSummary) => boolean;
}

/** A seed normally takes less than a second, but a bug can make it run forever. */
export const SEED_WORKERS: WorkerPoolOptions = {
  program: new URL('./worker.ts', import.meta.url),
  timeoutMs: 900_000,
};

/**
 * A worker is replaced after about this many seeds. Node.js retains a signal from `AbortSignal.any` while it has a listener,
 * and with it the simulated process that has crashed during a call: about 3 MB for each seed of `coordination`.
 */
const SEEDS_PER_WORKER = 300;

/** Resolves when all seeds have run or `onSeed` has returned false. All workers are stopped by then. */
export async function runSeeds({ options, from, seeds, workers, onSeed }: RunSeedsOptions): Promise<void> {
  let isOver = false;
  const wanted = function* (first: number, count: number): Generator<number, void> {
    for (let seed = first; seed < Math.min(first + count, from + seeds) && !isOver; seed += 1) {
      yield seed;
    }
  };
  const seedsPerPool = workers * SEEDS_PER_WORKER;
  for (let first = from; first < from + seeds && !isOver; first += seedsPerPool) {
    const pool = new WorkerPool<SeedCommands>(SEED_WORKERS);
    try {
      await inParallel(wanted(first, seedsPerPool), workers, async (seed) => {
        const summary = await pool.call('run', { ...options, seed });
        isOver = !onSeed(summary) || isOver;
      });
    } finally {
      pool.close();
    }
  }
}
