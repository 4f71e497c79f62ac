/** Runs the random cluster test for a range of seeds: `node tools/simulator/cli/random-clusters.ts --count 1000`. */
import { program } from 'commander';
import { runRandomCluster } from '../../../packages/consensus/test/support/random-faults.ts';
import { integer } from '../../shared/command.ts';

const { from, count, steps, ...values } = program
  .description('Runs one random cluster per seed. Continues after a failure, and exits with 1 if any seed failed.')
  .option('--from <seed>', 'the first seed', integer({ min: 0 }), 1)
  .option('--count <n>', 'number of seeds', integer({ min: 1 }), 1)
  .option('--steps <n>', 'steps per seed', integer({ min: 1 }), 400)
  .option('--trace', 'print every step')
  .parse()
  .opts<{ from: number; count: number; steps: number; trace?: true }>();

const trace = values.trace ? (line: string): void => console.log(line) : undefined;
let failures = 0;
for (let seed = from; seed < from + count; seed += 1) {
  try {
    runRandomCluster(seed, steps, trace);
  } catch (error) {
    failures += 1;
    console.error(`seed ${seed}, ${steps} steps:`, error);
  }
}
console.log(`${count} seeds, ${failures} failed`);
process.exitCode = failures === 0 ? 0 : 1;
