/** The interface of a fuzz target, and the job that a worker runs with it. One input is called a frame. */
import type { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';

/** `rejected`: the input failed with the documented error. `accepted`: it was valid. */
export type FrameOutcome = 'rejected' | 'accepted';

/** The outcomes of a frame that consists of many inputs. */
export type FrameCounts = Readonly<Record<FrameOutcome, number>>;

/** Adds to a total that is printed at the end. A call also shows that a long frame still makes progress. */
export type Count = (name: string, amount: number) => void;

/** Generates one mutated input and tries it. It must draw all its randomness from `random`. */
export type TryFrame = (random: SeededRandom, count: Count) => FrameOutcome | Promise<FrameOutcome | FrameCounts>;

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

export interface FuzzJob {
  /** URL of a module that exports a `FuzzTarget` as `target`. */
  readonly module: string;
  readonly seed: number;
  /** The number of the first frame. Each frame depends only on the seed and its number. */
  readonly from: number;
  /** The maximum number of frames. */
  readonly frames: number;
  readonly seconds: number;
}

/** Indexes into the progress counters. They are in shared memory, so they stay readable if the worker hangs. */
export const PROGRESS = { frame: 0, rejected: 1, accepted: 2, memoryMib: 3, steps: 4 } as const;

export interface FuzzWork extends FuzzJob {
  readonly progress: Int32Array;
}

/** The sums of what a target has passed to `Count`, by name. */
export type Totals = Readonly<Record<string, number>>;

/** A message from the worker. `found` describes the failure, or is `null` if there was none. */
export type WorkerMessage =
  { readonly type: 'ready' } | { readonly type: 'done'; readonly found: string | null; readonly totals: Totals };
