/** A worker that opens a node's file and reports it. The test terminates it without closing the file. */
import { parentPort, workerData } from 'node:worker_threads';
import { ReplicaFile } from '../../src/file/replica-file.ts';

const file = ReplicaFile.open(String(workerData));
parentPort?.on('message', () => file.close());
parentPort?.postMessage('open');
