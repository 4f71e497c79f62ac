import { setTimeout } from 'node:timers/promises';
import { keys } from './node.ts';

/** The lock ensures that no two invoices get the same number. */
const nextNumber = () =>
  keys.lock('invoices', {}, async (held) => {
    const last = await keys.get('last invoice');
    const number = Number(last?.value ?? 0) + 1;
    await keys.put('last invoice', `${number}`, { lock: held });
    return number;
  });

for (;;) {
  try {
    console.log('invoice', await nextNumber());
  } catch (error) {
    console.log('failed:', String(error));
  }
  await setTimeout(500);
}
