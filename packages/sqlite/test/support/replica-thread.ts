/** A thread that opens a node's file and says so; it is ended without closing anything. */
import { parentPort, workerData } from 'node:worker_threads';
import { ReplicaFile } from '../../src/file/replica-file.ts';

const file = ReplicaFile.open(String(workerData));
parentPort?.on('message', () => file.close());
parentPort?.postMessage('open');
