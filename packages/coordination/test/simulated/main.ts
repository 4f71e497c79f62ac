/** Runs the simulation from the command line: `npm run simulate -w zlayer-coordination -- --seed 1 --runs 100`. */
import { parseArgs } from 'node:util';
import { SimRun } from './sim-run.ts';

const { values } = parseArgs({
  options: { seed: { type: 'string', default: '1' }, runs: { type: 'string', default: '100' } },
});
const [first, runs] = [Number(values.seed), Number(values.runs)];
if (!Number.isSafeInteger(first) || !Number.isSafeInteger(runs)) {
  throw new RangeError('--seed and --runs must be integers');
}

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
