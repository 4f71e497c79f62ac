/** Runs one world after the other, each of a seed of its own. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { ConnectionThread } from './connections.ts';
import { ProcessReader } from './process-reader.ts';
import { type Tally, World } from './world.ts';

/** After so many steps both files are judged and compared, and a new world begins. */
const STEPS_PER_WORLD = 1000;

export interface RunOptions {
  /** Of the first world; the next ones count on. */
  readonly seed: number;
  readonly steps: number;
  readonly onWorld?: (steps: number, tally: Tally) => void;
}

/** Resolves with how often what was done; rejects with the command that shows the failure again. */
export async function runWorlds({ seed, steps, onWorld }: RunOptions): Promise<Tally> {
  const [thread, processReader] = [new ConnectionThread(), new ProcessReader()];
  const tally: Tally = new Map();
  let done = 0;
  try {
    for (let world = seed; done < steps; world += 1) {
      const stepsOfWorld = Math.min(STEPS_PER_WORLD, steps - done);
      const directory = mkdtempSync(join(tmpdir(), 'zlayer-sqlite-model-'));
      await runWorld(new World({ seed: world, directory, thread, processReader, tally }), world, stepsOfWorld);
      rmSync(directory, { recursive: true });
      done += stepsOfWorld;
      onWorld?.(done, tally);
    }
  } finally {
    processReader.end();
    await thread.end();
  }
  return tally.set('reads by another process', processReader.reads);
}

async function runWorld(world: World, seed: number, steps: number): Promise<void> {
  let step = 0;
  try {
    await world.begin();
    for (; step < steps; step += 1) {
      await world.step();
    }
    await world.end();
  } catch (cause) {
    const command = `npm run model -w zlayer-sqlite -- --seed ${seed} --steps ${steps}`;
    throw new Error(`failed in step ${step} of seed ${seed}; again with: ${command}`, { cause });
  }
}
