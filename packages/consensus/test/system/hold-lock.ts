/** Locks a directory, says so, and keeps it. */
import { parentPort } from 'node:worker_threads';
import { lockDirectory } from '../../src/system/directory-lock.ts';

await lockDirectory(process.argv[2] ?? '');
process.send?.('held');
parentPort?.on('message', () => undefined).postMessage('held');
process.once('disconnect', () => process.exit());
