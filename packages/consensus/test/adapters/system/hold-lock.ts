/** A test process that locks a directory, reports that, and holds the lock. */
import { parentPort } from 'node:worker_threads';
import { lockDirectory } from '../../../src/adapters/system/directory-lock.ts';

await lockDirectory(process.argv[2] ?? '');
process.send?.('held');
parentPort?.on('message', () => undefined).postMessage('held');
process.once('disconnect', () => process.exit());
