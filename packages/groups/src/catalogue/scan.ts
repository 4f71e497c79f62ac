/** Helpers for the scans over all groups from which a status is computed. */

import type { NodeHandle } from 'zlayer-consensus/extension';
import type { Timers } from 'zlayer-consensus/ports';

/** The maximum length of each list of groups in a status. */
export const NOTABLE_MAX = 10;

/** The number of groups that a scan visits before it lets the event loop run. */
const STEP_GROUPS = 2000;

/**
 * How long the result of a scan is reused. This limits the time that a host spends on scans, however often its status
 * is requested.
 */
const RESULT_MAX_AGE_MS = 10_000;

/** The latest result of a scan that runs only on demand. */
export class CachedScan<T> {
  /** The result; `null` before the first scan has ended, and after a scan has failed. */
  value: T | null = null;
  readonly #node: NodeHandle;
  readonly #action: string;
  readonly #scan: () => Promise<T>;
  #running: Promise<void> | null = null;
  #endedMs = Number.NEGATIVE_INFINITY;

  /** @param action - Completes the log message "failed to ...". */
  constructor(node: NodeHandle, action: string, scan: () => Promise<T>) {
    this.#node = node;
    this.#action = action;
    this.#scan = scan;
  }

  /** Scans again unless the value is recent. Never rejects: a failure is logged. */
  async refresh(): Promise<void> {
    if (this.#node.stopped === null && this.#node.env.clock.nowMs() - this.#endedMs >= RESULT_MAX_AGE_MS) {
      this.#running ??= this.#run();
      await this.#running;
    }
  }

  async #run(): Promise<void> {
    const { nodeId, clock, logger } = this.#node.env;
    this.value = await this.#scan().catch((error: unknown) => {
      logger.warn({ nodeId, error }, `failed to ${this.#action}`);
      return null;
    });
    this.#running = null;
    this.#endedMs = clock.nowMs();
  }
}

/** Yields the items in arrays of limited length, and lets the event loop run between them. */
export async function* inSteps<T>(items: Iterable<T>, timers: Timers): AsyncGenerator<T[]> {
  let step: T[] = [];
  for (const item of items) {
    step.push(item);
    if (step.length === STEP_GROUPS) {
      yield step;
      step = [];
      await new Promise<void>((resolve) => timers.scheduleImmediate(resolve));
    }
  }
  yield step;
}

/** Returns the `count` items with the highest `value`, in descending order. */
export function top<T>(items: Iterable<T>, count: number, value: (item: T) => number): T[] {
  return [...items].sort((a, b) => value(b) - value(a)).slice(0, count);
}
