/** Runs a target in a worker thread, so that hangs and excessive memory use are detected as well as exceptions. */
import { Worker } from 'node:worker_threads';
import { type FuzzJob, type FuzzWork, PROGRESS, type Totals, type WorkerMessage } from './target.ts';

export interface TargetResult {
  readonly rejected: number;
  readonly accepted: number;
  readonly seconds: number;
  /** The peak memory use of the process. */
  readonly memoryMib: number;
  readonly totals: Totals;
  /** The failure and the frame that caused it, or `null` if there was none. */
  readonly finding: { readonly frame: number; readonly message: string } | null;
}

const HEAP_MAX_MIB = 512;

/** A frame, or a step that it counts, needs less than a second of CPU time. The rest is margin for busy machines. */
const FRAME_MAX_MS = 60_000;

export async function runTarget(job: FuzzJob, frameMaxMs: number = FRAME_MAX_MS): Promise<TargetResult> {
  const progress = new Int32Array(new SharedArrayBuffer(Int32Array.BYTES_PER_ELEMENT * Object.keys(PROGRESS).length));
  const startedMs = performance.now();
  const { found: message, totals } = await watch({ ...job, progress }, frameMaxMs);
  return {
    rejected: Atomics.load(progress, PROGRESS.rejected),
    accepted: Atomics.load(progress, PROGRESS.accepted),
    seconds: (performance.now() - startedMs) / 1000,
    memoryMib: Atomics.load(progress, PROGRESS.memoryMib),
    totals,
    finding: message === null ? null : { frame: Atomics.load(progress, PROGRESS.frame), message },
  };
}

/** Resolves when the worker has exited, and `found` describes the failure or is `null`. */
async function watch(
  work: FuzzWork,
  frameMaxMs: number,
): Promise<{ readonly found: string | null; readonly totals: Totals }> {
  const worker = new Worker(new URL('./fuzz-worker.ts', import.meta.url), {
    workerData: work,
    resourceLimits: { maxOldGenerationSizeMb: HEAP_MAX_MIB },
  });
  let found: string | null = null;
  let totals: Totals = {};
  let timer: NodeJS.Timeout | undefined;
  worker.on('message', (message: WorkerMessage) => {
    if (message.type === 'done') {
      ({ found, totals } = message);
      // The target may have started nodes, which keep the worker alive.
      void worker.terminate();
      return;
    }
    let seen = -1;
    timer = setInterval(() => {
      const steps = Atomics.load(work.progress, PROGRESS.steps);
      if (steps === seen) {
        found = `the frame did not finish within ${frameMaxMs / 1000} s`;
        void worker.terminate();
      }
      seen = steps;
    }, frameMaxMs);
  });
  worker.on('error', (error) => {
    found = error instanceof Error ? (error.stack ?? error.message) : String(error);
  });
  await new Promise((resolve) => worker.once('exit', resolve));
  clearInterval(timer);
  return { found, totals };
}
