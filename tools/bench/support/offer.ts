/** An open-loop load generator: calls come at their own pace, whether or not earlier ones were answered. */
import { createHistogram, monitorEventLoopDelay } from 'node:perf_hooks';
import { setTimeout as sleep } from 'node:timers/promises';
import { BusyError } from 'zlayer-consensus';

export interface OfferOptions {
  readonly perSecond?: number;
  /** So many more call again as soon as they are answered, or after the pause that a refusal asks for. */
  readonly callers?: number;
  readonly durationMs: number;
}

/** What became of the calls. */
export interface OfferResult {
  readonly done: number;
  /** At once, with `BUSY`. */
  readonly refused: number;
  /** In any other way: their callers have waited in vain. */
  readonly failed: number;
  /** What the first of those was told. */
  readonly failure?: string | undefined;
  /** Until the last call had ended. */
  readonly seconds: number;
  /** Of those that were done. */
  readonly p99Ms: number;
  /** The same for each thousandth of them, in ascending order; other systems don't tell. */
  readonly quantilesMs?: readonly number[];
  /** Of the event loop of this process. */
  readonly loopDelayP99Ms: number;
  readonly loopDelayMaxMs: number;
}

/** Calls that were due longer ago are not made up for: they would only grow in number. */
const LATE_MS = 50;

/**
 * Resolves when the last call has ended. A process that can't call so often calls as often as it can. The generator shares
 * its thread with what it measures, so it throws nothing and keeps nothing for a call.
 */
export async function offer(operation: () => Promise<unknown>, options: OfferOptions): Promise<OfferResult> {
  const { perSecond = 0, callers = 0, durationMs } = options;
  const latenciesUs = createHistogram();
  const counts = { done: 0, refused: 0, failed: 0 };
  let calls = 0;
  let failure: string | undefined;
  const onDone = (sentMs: number) => (): void => {
    counts.done += 1;
    latenciesUs.record(Math.ceil(1000 * (performance.now() - sentMs)));
  };
  const onFailed = (error: unknown): number => {
    counts[error instanceof BusyError ? 'refused' : 'failed'] += 1;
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
    const onAnswer = onDone(nowMs);
    for (due += (Math.min(nowMs - lastMs, LATE_MS) * perSecond) / 1000; due >= 1; due -= 1) {
      calls += 1;
      operation().then(onAnswer, onFailed);
    }
    lastMs = nowMs;
  }
  delay.disable();
  while (counts.done + counts.refused + counts.failed < calls) {
    await sleep(1);
  }
  const seconds = (performance.now() - startMs) / 1000;
  await Promise.all(repeaters);
  const p99Ms = latenciesUs.percentile(99) / 1000;
  const quantilesMs = Array.from({ length: 1000 }, (_, at) => latenciesUs.percentile((at + 1) / 10) / 1000);
  const loop = { loopDelayP99Ms: delay.percentile(99) / 1e6, loopDelayMaxMs: delay.max / 1e6 };
  return { ...counts, ...loop, failure, seconds, p99Ms, quantilesMs };
}

/** Of the calls of all processes together; never less than it is. */
export function commonP99Ms(results: readonly OfferResult[]): number {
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
