/** The model test from the command line: `npm run model -w zlayer-sqlite -- --seed 1 --steps 1000000`. */
import { program } from 'commander';
import { runModels } from '../../packages/sqlite/test/model/run-models.ts';
import { integer } from '../shared/command.ts';

const { seed, steps } = program
  .description('Runs the model-based test of the replicated database.')
  .option('--seed <n>', 'the first seed', integer({ min: 0 }), 1)
  .option('--steps <n>', 'total number of steps', integer({ min: 1 }), 1_000_000)
  .showSuggestionAfterError(false)
  .parse()
  .opts<{ seed: number; steps: number }>();

let reportedMs = 0;
const tally = await runModels({
  seed,
  steps,
  onModel: (done) => {
    if (performance.now() - reportedMs < 5000) {
      return;
    }
    reportedMs = performance.now();
    console.error(`${done} of ${steps} steps`);
  },
});
console.log(`${steps} steps from seed ${seed} on Node.js ${process.version}:`, Object.fromEntries(tally));
