/** A thread that tries frames, one after the other, until something is wrong or its time is over. */
import process from 'node:process';
import { parentPort, workerData } from 'node:worker_threads';
import { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { type FuzzNews, type FuzzWork, PROGRESS } from './fuzz-job.ts';
import { Finding, type FuzzTarget, type TryFrame } from './target.ts';

/** The whole process; usual is a third of it. */
const MEMORY_MAX_MIB = 1024;

const STACK_LINES = 30;

// Casts: `runTarget` starts this thread with its work, which names a module that has a target.
const work = workerData as FuzzWork;
const { target } = (await import(work.module)) as { readonly target: FuzzTarget };

const tell = (news: FuzzNews): void => parentPort?.postMessage(news);

const tryFrame = await target.prepare(work.seed);
tell({ type: 'ready' });
// Nearly every frame is refused, and a stack costs more than all the rest.
Error.stackTraceLimit = 0;
tell({ type: 'done', found: await tryAll(tryFrame, work) });

async function tryAll(tryOne: TryFrame, { seed, from, frames, seconds, progress }: FuzzWork): Promise<string | null> {
  const endMs = performance.now() + seconds * 1000;
  for (let frame = from; frame < from + frames && performance.now() < endMs; frame += 1) {
    Atomics.store(progress, PROGRESS.frame, frame);
    const random = (): SeededRandom => new SeededRandom(`${seed}-${frame}`);
    try {
      const outcome = tryOne(random());
      // Without a promise as long as there is none: it would cost as much as the frame.
      Atomics.add(progress, PROGRESS[outcome instanceof Promise ? await outcome : outcome], 1);
    } catch {
      return await explain(tryOne, random());
    }
    const memoryMib = Math.round(process.resourceUsage().maxRSS / 1024);
    Atomics.store(progress, PROGRESS.memoryMib, memoryMib);
    if (memoryMib > MEMORY_MAX_MIB) {
      return `the process took ${memoryMib} MiB`;
    }
  }
  return null;
}

/** Once more, with stacks. */
async function explain(tryOne: TryFrame, random: SeededRandom): Promise<string> {
  Error.stackTraceLimit = STACK_LINES;
  try {
    await tryOne(random);
  } catch (error) {
    const cause = error instanceof Finding ? error.cause : error;
    const stack = cause instanceof Error ? `\n${cause.stack}` : '';
    return `${String(error)}${stack}`;
  }
  return 'it fails only after other frames: run it with those before it';
}
