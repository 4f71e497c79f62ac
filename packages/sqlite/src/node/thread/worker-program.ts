/**
 * The program of the consensus thread: a file when running from source. In the built package, embed-worker.ts replaces
 * it with the program's code, because a bundler would not include a separate file.
 */
export const WORKER_PROGRAM: URL | string = new URL('../../node-thread.ts', import.meta.url);
