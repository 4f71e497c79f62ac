import { setTimeout } from 'node:timers/promises';
import { id, keys } from './node.ts';

const limits = await keys.config('limits', (text): { perMinute: number } => JSON.parse(text));
if (id === 1) await keys.put('limits', JSON.stringify({ perMinute: 100 }));
for (;;) {
  console.log('at most', limits.value?.perMinute ?? 10, 'a minute');
  await setTimeout(1000);
}
