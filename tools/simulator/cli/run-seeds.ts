/** Runs many seeds, in several processes at a time. */
import { inParallel } from '../../shared/in-parallel.ts';
import { WorkerPool, type WorkerPoolOptions } from '../../shared/worker-pool.ts';
import type { SimOptions } from '../run/sim-options.ts';
import type { SeedSummary } from './seed-summary.ts';
import type { SeedCommands } from './worker.ts';

export interface RunSeedsOptions {
  readonly options: Omit<SimOptions, 'seed' | 'trace'>;
  readonly from: number;
  readonly seeds: number;
  readonly workers: number;
  /** Told of each seed, in the order in which they end. Returns whether to go on. */
  readonly onSeed: (summary: SeedSummary) => boolean;
}

/** A seed takes less than a second as a rule. A bug may make it run for ever. */
export const SEED_WORKERS: WorkerPoolOptions = {
  program: new URL('./worker.ts', import.meta.url),
  answerMs: 900_000,
};

/** Resolves when all seeds were run, or nobody wants more of them. No process is left then. */
export async function runSeeds({ options, from, seeds, workers, onSeed }: RunSeedsOptions): Promise<void> {
  let isOver = false;
  const wanted = function* (): Generator<number, void> {
    for (let seed = from; seed < from + seeds && !isOver; seed += 1) {
      yield seed;
    }
  };
  const pool = new WorkerPool<SeedCommands>(SEED_WORKERS);
  try {
    await inParallel(wanted(), workers, async (seed) => {
      const summary = await pool.ask('run', { ...options, seed });
      if (!isOver) {
        isOver = !onSeed(summary);
      }
    });
  } finally {
    pool.close();
  }
}
