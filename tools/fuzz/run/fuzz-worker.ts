/** The worker thread. It tries one frame after another until one fails or the job ends. */
import process from 'node:process';
import { parentPort, workerData } from 'node:worker_threads';
import { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import {
  type Count,
  Finding,
  type FuzzTarget,
  type FuzzWork,
  PROGRESS,
  type TryFrame,
  type WorkerMessage,
} from './target.ts';

/** The limit for the whole process. Typical use is a third of it. */
const MEMORY_MAX_MIB = 1024;

const STACK_LINES = 30;

// Safe: `runTarget` passes a `FuzzWork`, whose module exports a target.
const work = workerData as FuzzWork;
const { target } = (await import(work.module)) as { readonly target: FuzzTarget };

const post = (message: WorkerMessage): void => parentPort?.postMessage(message);

const totals: Record<string, number> = {};
const count: Count = (name, amount) => {
  totals[name] = (totals[name] ?? 0) + amount;
  Atomics.add(work.progress, PROGRESS.steps, 1);
};

const tryFrame = await target.prepare(work.seed);
post({ type: 'ready' });
// Nearly every frame is rejected, and capturing the stack traces would dominate the run time.
Error.stackTraceLimit = 0;
post({ type: 'done', found: await tryAll(tryFrame, work), totals });

async function tryAll(tryOne: TryFrame, { seed, from, frames, seconds, progress }: FuzzWork): Promise<string | null> {
  const endMs = performance.now() + seconds * 1000;
  for (let frame = from; frame < from + frames && performance.now() < endMs; frame += 1) {
    Atomics.store(progress, PROGRESS.frame, frame);
    Atomics.add(progress, PROGRESS.steps, 1);
    const random = (): SeededRandom => new SeededRandom(`${seed}-${frame}`);
    try {
      const outcome = tryOne(random(), count);
      // Await only real promises: an `await` costs as much as a synchronous frame.
      const result = outcome instanceof Promise ? await outcome : outcome;
      if (typeof result === 'string') {
        Atomics.add(progress, PROGRESS[result], 1);
      } else {
        Atomics.add(progress, PROGRESS.rejected, result.rejected);
        Atomics.add(progress, PROGRESS.accepted, result.accepted);
      }
    } catch (error) {
      return await explain(tryOne, random(), error);
    }
    const memoryMib = Math.round(process.resourceUsage().maxRSS / 1024);
    Atomics.store(progress, PROGRESS.memoryMib, memoryMib);
    if (memoryMib > MEMORY_MAX_MIB) {
      return `the process used ${memoryMib} MiB of memory`;
    }
  }
  return null;
}

/** Repeats a failed frame with stack traces enabled. */
async function explain(tryOne: TryFrame, random: SeededRandom, firstError: unknown): Promise<string> {
  Error.stackTraceLimit = STACK_LINES;
  try {
    await tryOne(random, count);
  } catch (error) {
    const cause = error instanceof Finding ? error.cause : error;
    const stack = cause instanceof Error ? `\n${cause.stack}` : '';
    return `${String(error)}${stack}`;
  }
  return `${String(firstError)}\nthe failure depends on timing, or on earlier frames: replay from a lower --from`;
}
