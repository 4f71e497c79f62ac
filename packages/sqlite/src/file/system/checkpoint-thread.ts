/** Copies a long WAL into its database on another thread, because SQLite can do that only in one blocking call. */
import { Worker } from 'node:worker_threads';

/**
 * The source code of the thread. It is a string because a separate file would be missing from an application's bundle.
 */
const PROGRAM = `
  const { DatabaseSync } = process.getBuiltinModule('node:sqlite');
  const database = new DatabaseSync(process.getBuiltinModule('node:worker_threads').workerData);
  try {
    database.exec('PRAGMA synchronous = normal; PRAGMA wal_checkpoint(PASSIVE)');
  } finally {
    database.close();
  }`;

/**
 * Runs a checkpoint that neither waits for readers nor blocks the writer. The database must stay open until the
 * returned promise settles, which happens only after the thread has ended.
 */
export async function checkpointInThread(path: string): Promise<void> {
  // Replace `execArgv` and `env`, so that the thread does not load the application's `--import` modules.
  const worker = new Worker(PROGRAM, { eval: true, workerData: path, execArgv: ['--no-warnings'], env: {} });
  const errors: unknown[] = [];
  worker.on('error', (error) => errors.push(error));
  await new Promise((resolve) => worker.once('exit', resolve));
  if (errors.length > 0) {
    throw errors[0];
  }
}
