/** From the command line: `npm run crash -w zlayer-sqlite -- --seed 1 --points 10000`. */
import { parseArgs } from 'node:util';
import { runCrashPoints } from './run-crash-points.ts';

const { values } = parseArgs({
  options: { seed: { type: 'string', default: '1' }, points: { type: 'string', default: '10000' } },
});
await runCrashPoints(Number(values.seed), Number(values.points));
console.log(`${values.points} crash points from seed ${values.seed}: every node recovered to the expected file`);
