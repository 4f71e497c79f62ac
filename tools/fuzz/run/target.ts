/** The interface of a fuzz target, and the job that a worker runs with it. One input is called a frame. */
import type { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';

/** `rejected`: the input failed with the documented error. `accepted`: it was valid. */
export type FrameOutcome = 'refused' | 'taken';

/** Generates one mutated input and tries it. It must draw all its randomness from `random`. */
export type TryFrame = (random: SeededRandom) => FrameOutcome | Promise<FrameOutcome>;

export interface FuzzTarget {
  /** Records the corpus from which frames are generated. */
  readonly prepare: (seed: number) => Promise<TryFrame>;
}

/** A frame violated the property that the target checks. */
export class Finding extends Error {
  override readonly name: string = 'Finding';

  constructor(problem: string, bytes: Uint8Array | null = null, cause?: unknown) {
    super(bytes === null ? problem : `${problem}\n  bytes: ${Buffer.from(bytes).toString('hex')}`, { cause });
  }
}
