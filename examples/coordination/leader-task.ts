import { setTimeout } from 'node:timers/promises';
import { keys } from './node.ts';

await keys.leaderTask('cleaner', {}, async ({ signal }) => {
  for (let round = 1; !signal.aborted; round += 1) {
    console.log('cleaning, round', round);
    await setTimeout(1000);
  }
});
