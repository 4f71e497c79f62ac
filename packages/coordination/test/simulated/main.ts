/** Runs the simulation from the command line: `npm run simulate -w zlayer-coordination -- --seed 1 --runs 100`. */
import { program } from 'commander';
import { integer } from '../../../../tools/shared/command.ts';
import { SimRun } from './sim-run.ts';

const { seed: first, runs } = program
  .description('Runs one simulated cluster with locks, leases and faults per seed.')
  .option('--seed <n>', 'the first seed', integer({ min: 0 }), 1)
  .option('--runs <n>', 'number of seeds', integer({ min: 1 }), 100)
  .parse()
  .opts<{ seed: number; runs: number }>();

const FAULTY_MS = 60_000;

for (let seed = first; seed < first + runs; seed += 1) {
  const run = new SimRun(seed);
  try {
    await run.run(FAULTY_MS);
  } catch (error) {
    console.error(`seed ${seed}:`, error);
    process.exitCode = 1;
    break;
  }
  const { locks, leases } = run.holders.counts;
  console.log(
    `seed ${seed}: ${run.oracle.store.revision} revisions, ${locks} locks, ${leases} leases, ${run.crashes} crashes`,
  );
}
