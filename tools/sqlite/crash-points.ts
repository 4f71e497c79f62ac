/** From the command line: `npm run crash -w zlayer-sqlite -- --seed 1 --points 10000`. */
import { program } from 'commander';
import { runCrashPoints } from '../../packages/sqlite/test/crash-points/run-crash-points.ts';
import { integer } from '../shared/command.ts';

const { seed, points } = program
  .description('Crashes nodes at seeded points, and checks the database file after recovery.')
  .option('--seed <n>', 'the first seed', integer({ min: 0 }), 1)
  .option('--points <n>', 'number of crash points', integer({ min: 1 }), 10_000)
  .showSuggestionAfterError(false)
  .parse()
  .opts<{ seed: number; points: number }>();
const openCount = await runCrashPoints(seed, points);
console.log(`${points} crash points from seed ${seed}, ${openCount} in an async transaction: every node recovered`);
