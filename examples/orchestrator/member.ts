/**
 * A cluster member that runs tasks and competes to be the scheduler. Its arguments are its ID and the addresses of all
 * members. It reads commands such as `run web 3` and `stop web` from standard input.
 */
import { createInterface } from 'node:readline';
import { startCoordination } from 'zlayer-coordination';
import { runMachine } from './machine.ts';
import { runScheduler } from './scheduler.ts';

const [id = '', ...peers] = process.argv.slice(2);
const address = peers[Number(id) - 1] ?? '';
// This program writes little, so on a slow machine its writes should wait instead of failing with `BUSY`.
const config = { maxQueueDelayMs: 10_000 };
const keys = await startCoordination({ id: Number(id), address, peers, directory: `data/${id}`, config });

const fail = (error: unknown): void => {
  console.error(error);
  process.exit(1);
};
runMachine(keys, id).catch(fail);
runScheduler(keys).catch(fail);

for await (const line of createInterface({ input: process.stdin })) {
  const [command, job, count = '1'] = line.split(' ');
  if (command === 'run') await keys.put(`jobs/${job}`, count);
  else if (command === 'stop') await keys.delete(`jobs/${job}`);
  else console.log('usage: run JOB COUNT, or stop JOB');
}
