/** The model test from the command line: `npm run model -w zlayer-sqlite -- --seed 1 --steps 1000000`. */
import { parseArgs } from 'node:util';
import { runModels } from './run-models.ts';

const { values } = parseArgs({
  options: { seed: { type: 'string', default: '1' }, steps: { type: 'string', default: '1000000' } },
});
const [seed, steps] = [Number(values.seed), Number(values.steps)];
if (!Number.isSafeInteger(seed) || !Number.isSafeInteger(steps)) {
  throw new RangeError('--seed and --steps are numbers');
}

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
