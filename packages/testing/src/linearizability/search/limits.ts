/** Resource limits of a search. */

/** The limit that stopped a search. The values correspond to `maxSteps`, `maxCacheEntries` and `isOverdue`. */
export type LimitReached = 'steps' | 'memory' | 'deadline';

export interface SearchLimits {
  /** Maximum number of model steps. */
  readonly maxSteps: number;
  /** Maximum number of search positions and model states that are cached. */
  readonly maxCacheEntries: number;
  readonly isOverdue: () => boolean;
}

export interface SearchCost {
  readonly steps: number;
  readonly cacheEntries: number;
}

/** Thrown to abort a search when a limit is reached outside its main loop. */
export class LimitError extends Error {
  readonly limit: LimitReached;

  constructor(limit: LimitReached) {
    super(`the search reached its ${limit} limit`);
    this.name = 'LimitError';
    this.limit = limit;
  }
}

/** Returns the limit that has been exceeded, or `null`. */
export function limitReached({ steps, cacheEntries }: SearchCost, limits: SearchLimits): LimitReached | null {
  if (steps > limits.maxSteps) {
    return 'steps';
  }
  if (cacheEntries > limits.maxCacheEntries) {
    return 'memory';
  }
  return limits.isOverdue() ? 'deadline' : null;
}
