/** The metrics of a node as they change: openraft's watch channel. */

import type { Runtime } from '../engine/runtime.ts';
import type { RaftMetrics } from '../telemetry/metrics.ts';

/**
 * Yields the current metrics, then the latest ones after something may have changed; what a slow reader misses is
 * skipped. Ends after the metrics of the stopped node.
 */
export class MetricsWatch implements AsyncIterableIterator<RaftMetrics> {
  readonly #runtime: Runtime;
  /** Of the metrics that were yielded last. */
  #seenChanges = -1;
  #isDone = false;
  readonly #waiting: ((result: IteratorResult<RaftMetrics>) => void)[] = [];
  /** Only while somebody waits: a watch that is left without a word costs nothing. */
  #stopLooking: (() => void) | null = null;

  constructor(runtime: Runtime) {
    this.#runtime = runtime;
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  next(): Promise<IteratorResult<RaftMetrics>> {
    const { waiters } = this.#runtime.context;
    if (this.#isDone) {
      return Promise.resolve({ done: true, value: undefined });
    }
    if (this.#seenChanges !== waiters.changes) {
      return Promise.resolve(this.#take(this.#runtime.metrics()));
    }
    this.#stopLooking ??= waiters.add((read) => this.#look(read));
    return new Promise((resolve) => this.#waiting.push(resolve));
  }

  return(): Promise<IteratorResult<RaftMetrics>> {
    this.#end();
    return Promise.resolve({ done: true, value: undefined });
  }

  #look(read: () => RaftMetrics): void {
    const first = this.#waiting.shift();
    if (this.#waiting.length === 0) {
      this.#rest();
    }
    first?.(this.#take(read()));
  }

  #take(value: RaftMetrics): IteratorResult<RaftMetrics> {
    this.#seenChanges = this.#runtime.context.waiters.changes;
    if (value.stopped !== null) {
      this.#end();
    }
    return { done: false, value };
  }

  #end(): void {
    this.#isDone = true;
    this.#rest();
    for (const resolve of this.#waiting.splice(0)) {
      resolve({ done: true, value: undefined });
    }
  }

  #rest(): void {
    this.#stopLooking?.();
    this.#stopLooking = null;
  }
}
