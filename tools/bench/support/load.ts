/** Load generators: a closed loop (`runLoad`) and an open loop (`offer`). */

import { createHistogram, monitorEventLoopDelay } from 'node:perf_hooks';
import { setTimeout as sleep } from 'node:timers/promises';
import { BusyError } from 'zlayer-consensus';
import { percentile } from '../../shared/percentile.ts';

const INITIAL_CAPACITY = 1 << 18;

/** Records every latency of a run. The buffer is preallocated, so recording normally does not allocate. */
export class Latencies {
  #durationsMs = new Float64Array(INITIAL_CAPACITY);
  #count = 0;

  get count(): number {
    return this.#count;
  }

  record(durationMs: number): void {
    if (this.#count === this.#durationsMs.length) {
      this.#grow();
    }
    this.#durationsMs[this.#count] = durationMs;
    this.#count += 1;
  }

  /** Sorts the samples, so it should not be called during a run. */
  percentiles(): { readonly p50Ms: number; readonly p99Ms: number; readonly p999Ms: number } {
    const sorted = this.#durationsMs.slice(0, this.#count).sort();
    return { p50Ms: percentile(sorted, 0.5), p99Ms: percentile(sorted, 0.99), p999Ms: percentile(sorted, 0.999) };
  }

  #grow(): void {
    const larger = new Float64Array(this.#durationsMs.length * 2);
    larger.set(this.#durationsMs);
    this.#durationsMs = larger;
  }
}

/** A run ends after a number of operations, or after a duration. */
export type RunLength = { readonly operations: number } | { readonly durationMs: number };

export interface LoadOptions {
  /** The number of concurrent callers. */
  readonly inFlight: number;
  readonly length: RunLength;
}

export interface LoadResult {
  readonly operations: number;
  readonly seconds: number;
  /** User and system time of this process, garbage collection included, in microseconds. */
  readonly cpuUs: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
  /** Not reported by the Go peers. */
  readonly p999Ms?: number;
}

/** Runs a closed-loop load: each caller waits for its response before it calls again. Rejects on the first failure. */
export async function runLoad(operation: () => Promise<unknown>, options: LoadOptions): Promise<LoadResult> {
  const { inFlight, length } = options;
  const latencies = new Latencies();
  let left = 'operations' in length ? length.operations : Number.POSITIVE_INFINITY;
  const cpu = process.cpuUsage();
  const startMs = performance.now();
  const endMs = 'durationMs' in length ? startMs + length.durationMs : Number.POSITIVE_INFINITY;
  const caller = async (): Promise<void> => {
    let nowMs = performance.now();
    while (left > 0 && nowMs < endMs) {
      left -= 1;
      const sentMs = nowMs;
      await operation();
      nowMs = performance.now();
      latencies.record(nowMs - sentMs);
    }
  };
  try {
    await Promise.all(Array.from({ length: inFlight }, caller));
  } finally {
    left = 0;
  }
  const seconds = (performance.now() - startMs) / 1000;
  const { user, system } = process.cpuUsage(cpu);
  return { operations: latencies.count, seconds, cpuUs: user + system, ...latencies.percentiles() };
}

export interface OfferOptions {
  readonly perSecond?: number;
  /** Additional closed-loop callers. After a `BUSY` rejection, each waits for the suggested retry delay. */
  readonly callers?: number;
  readonly durationMs: number;
}

export interface OfferResult {
  readonly done: number;
  /** Calls that were rejected with `BUSY`. */
  readonly rejected: number;
  /** Calls that failed with any other error, such as a timeout. */
  readonly failed: number;
  /** The error of the first failed call. */
  readonly failure?: string | undefined;
  /** The time until the last call settled. */
  readonly seconds: number;
  /** The p99 latency of the successful calls. */
  readonly p99Ms: number;
  /** Their latencies at 1,000 evenly spaced quantiles, ascending. Not reported by the Go peers. */
  readonly quantilesMs?: readonly number[];
  /** The event loop delay of this process. */
  readonly loopDelayP99Ms: number;
  readonly loopDelayMaxMs: number;
}

/** Calls that are overdue by more than this are skipped. Otherwise a slow process would build an unbounded backlog. */
const LATE_MS = 50;

/**
 * Runs an open-loop load: starts calls at a fixed rate, or as fast as this process can, regardless of responses.
 * Resolves when the last call has settled. The generator shares its thread with the node, so it avoids throwing and
 * stores no per-call results.
 */
export async function offer(operation: () => Promise<unknown>, options: OfferOptions): Promise<OfferResult> {
  const { perSecond = 0, callers = 0, durationMs } = options;
  const latenciesUs = createHistogram();
  const counts = { done: 0, rejected: 0, failed: 0 };
  let calls = 0;
  let failure: string | undefined;
  const onDone = (sentMs: number) => (): void => {
    counts.done += 1;
    latenciesUs.record(Math.ceil(1000 * (performance.now() - sentMs)));
  };
  const onFailed = (error: unknown): number => {
    counts[error instanceof BusyError ? 'rejected' : 'failed'] += 1;
    failure ??= error instanceof BusyError ? undefined : String(error);
    return error instanceof BusyError ? (error.retryAfterMs ?? 1) : 1;
  };
  const delay = monitorEventLoopDelay({ resolution: 5 });
  delay.enable();
  const startMs = performance.now();
  const endMs = startMs + durationMs;
  const repeaters = Array.from({ length: callers }, async () => {
    while (performance.now() < endMs) {
      calls += 1;
      await operation().then(onDone(performance.now()), (error) => sleep(onFailed(error)));
    }
  });
  for (let due = 0, lastMs = startMs; lastMs < endMs; await sleep(perSecond === 0 ? LATE_MS : 1)) {
    const nowMs = performance.now();
    const onResponse = onDone(nowMs);
    for (due += (Math.min(nowMs - lastMs, LATE_MS) * perSecond) / 1000; due >= 1; due -= 1) {
      calls += 1;
      operation().then(onResponse, onFailed);
    }
    lastMs = nowMs;
  }
  delay.disable();
  while (counts.done + counts.rejected + counts.failed < calls) {
    await sleep(1);
  }
  const seconds = (performance.now() - startMs) / 1000;
  await Promise.all(repeaters);
  const p99Ms = latenciesUs.percentile(99) / 1000;
  const quantilesMs = Array.from({ length: 1000 }, (_, at) => latenciesUs.percentile((at + 1) / 10) / 1000);
  const loop = { loopDelayP99Ms: delay.percentile(99) / 1e6, loopDelayMaxMs: delay.max / 1e6 };
  return { ...counts, ...loop, failure, seconds, p99Ms, quantilesMs };
}

/** Returns an upper bound on the p99 latency of the calls of all processes combined. */
export function combinedP99Ms(results: readonly OfferResult[]): number {
  const parts = results.flatMap(({ done, p99Ms, quantilesMs = [p99Ms] }) =>
    quantilesMs.map((ms) => ({ ms, calls: done / quantilesMs.length })),
  );
  let slower = 0.01 * results.reduce((all, { done }) => all + done, 0);
  for (const { ms, calls } of parts.sort((a, b) => b.ms - a.ms)) {
    slower -= calls;
    if (slower < 0) {
      return ms;
    }
  }
  return 0;
}
