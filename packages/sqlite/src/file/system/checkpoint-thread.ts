/** Copies a long WAL into its database on another thread. SQLite can do that only in one call. */
import { Worker } from 'node:worker_threads';

/** A string, because a file would be missing from an application's bundle. */
const PROGRAM = `
  const { DatabaseSync } = process.getBuiltinModule('node:sqlite');
  const database = new DatabaseSync(process.getBuiltinModule('node:worker_threads').workerData);
  try {
    database.exec('PRAGMA synchronous = normal; PRAGMA wal_checkpoint(PASSIVE)');
  } finally {
    database.close();
  }`;

/**
 * Runs a checkpoint that neither waits for readers nor blocks the writer. The database must stay open until it settles,
 * which it does only once the thread has ended.
 */
export async function checkpointInThread(path: string): Promise<void> {
  // Without the application's flags, the thread does not load its `--import` modules.
  const worker = new Worker(PROGRAM, { eval: true, workerData: path, execArgv: ['--no-warnings'], env: {} });
  const errors: unknown[] = [];
  worker.on('error', (error) => errors.push(error));
  await new Promise((resolve) => worker.once('exit', resolve));
  if (errors.length > 0) {
    throw errors[0];
  }
}
