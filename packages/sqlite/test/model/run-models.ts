/** Runs models in sequence, each with its own seed. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { ConnectionThread } from './connections.ts';
import { Model, type Tally } from './model.ts';
import { ProcessReader } from './process-reader.ts';

/** After this many steps, both files are verified and compared, and a new model starts. */
const STEPS_PER_MODEL = 1000;

export interface RunOptions {
  /** Seed of the first model. Later models use consecutive seeds. */
  readonly seed: number;
  readonly steps: number;
  readonly onModel?: (steps: number, tally: Tally) => void;
}

/** Resolves with the number of steps of each kind. A failure's message contains the command that reproduces it. */
export async function runModels({ seed, steps, onModel }: RunOptions): Promise<Tally> {
  const [thread, processReader] = [new ConnectionThread(), new ProcessReader()];
  const tally: Tally = new Map();
  let done = 0;
  try {
    for (let model = seed; done < steps; model += 1) {
      const stepsOfModel = Math.min(STEPS_PER_MODEL, steps - done);
      const directory = mkdtempSync(join(tmpdir(), 'zlayer-sqlite-model-'));
      await runModel(new Model({ seed: model, directory, thread, processReader, tally }), model, stepsOfModel);
      rmSync(directory, { recursive: true });
      done += stepsOfModel;
      onModel?.(done, tally);
    }
  } finally {
    processReader.end();
    await thread.end();
  }
  return tally.set('reads by another process', processReader.reads);
}

async function runModel(model: Model, seed: number, steps: number): Promise<void> {
  let step = 0;
  try {
    await model.begin();
    for (; step < steps; step += 1) {
      await model.step();
    }
    await model.end();
  } catch (cause) {
    const command = `npm run model -w zlayer-sqlite -- --seed ${seed} --steps ${steps}`;
    throw new Error(`failed in step ${step} of seed ${seed}; reproduce with: ${command}`, { cause });
  }
}
