/** What a worker is given to do, and what it says of it. */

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
export const PROGRESS = { frame: 0, refused: 1, taken: 2, memoryMib: 3 } as const;

export interface FuzzWork extends FuzzJob {
  readonly progress: Int32Array;
}

/** A message from the worker. `found` describes the failure, or is `null` if there was none. */
export type FuzzNews = { readonly type: 'ready' } | { readonly type: 'done'; readonly found: string | null };
