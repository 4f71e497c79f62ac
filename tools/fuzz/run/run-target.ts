/** Runs a target in a thread of its own: one that hangs, or takes too much memory, is found as well as one that throws. */
import { Worker } from 'node:worker_threads';
import { type FuzzJob, type FuzzNews, type FuzzWork, PROGRESS } from './fuzz-job.ts';

export interface TargetResult {
  readonly refused: number;
  readonly taken: number;
  readonly seconds: number;
  /** The most that the process took so far. */
  readonly memoryMib: number;
  /** What was wrong, and with which frame. */
  readonly finding: { readonly frame: number; readonly message: string } | null;
}

const HEAP_MAX_MIB = 512;

/** No frame takes a second of work; machines may be busy. */
const FRAME_MAX_MS = 60_000;

export async function runTarget(job: FuzzJob, frameMaxMs: number = FRAME_MAX_MS): Promise<TargetResult> {
  const progress = new Int32Array(new SharedArrayBuffer(Int32Array.BYTES_PER_ELEMENT * Object.keys(PROGRESS).length));
  const startedMs = performance.now();
  const message = await watch({ ...job, progress }, frameMaxMs);
  return {
    refused: Atomics.load(progress, PROGRESS.refused),
    taken: Atomics.load(progress, PROGRESS.taken),
    seconds: (performance.now() - startedMs) / 1000,
    memoryMib: Atomics.load(progress, PROGRESS.memoryMib),
    finding: message === null ? null : { frame: Atomics.load(progress, PROGRESS.frame), message },
  };
}

/** Resolves when the thread has ended, with what was wrong. */
async function watch(work: FuzzWork, frameMaxMs: number): Promise<string | null> {
  const worker = new Worker(new URL('./fuzz-worker.ts', import.meta.url), {
    workerData: work,
    resourceLimits: { maxOldGenerationSizeMb: HEAP_MAX_MIB },
  });
  let found: string | null = null;
  let timer: NodeJS.Timeout | undefined;
  worker.on('message', (news: FuzzNews) => {
    if (news.type === 'done') {
      found = news.found;
      // A target may have nodes that run on.
      void worker.terminate();
      return;
    }
    let seen = -1;
    timer = setInterval(() => {
      const frame = Atomics.load(work.progress, PROGRESS.frame);
      if (frame === seen) {
        found = `it does not end within ${frameMaxMs / 1000} s`;
        void worker.terminate();
      }
      seen = frame;
    }, frameMaxMs);
  });
  worker.on('error', (error) => {
    found = error instanceof Error ? (error.stack ?? error.message) : String(error);
  });
  await new Promise((resolve) => worker.once('exit', resolve));
  clearInterval(timer);
  return found;
}
