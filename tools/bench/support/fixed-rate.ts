/** Measures latency at a low, fixed rate. Each call is timed from when it was due, so a stall counts for every call that it delays. */
import { setTimeout as sleep } from 'node:timers/promises';
import { median, percentile } from '../../shared/percentile.ts';
import { type Figure, plainFigure } from './figure.ts';
import { alternate, type ScenarioSettings } from './scenario.ts';

export const CALLS_PER_SECOND = 50;

export interface Pace {
  readonly perSecond: number;
  /** The number of calls in all rounds together. */
  readonly calls: number;
}

/** Fewer than 1,000 calls would not give a 99th percentile. */
const DEFAULT_PACE: Pace = { perSecond: CALLS_PER_SECOND, calls: 1000 };

/** A quick run makes this share of the calls. */
const QUICK_SHARE = 0.02;

/** The time that the callers get to receive their schedules. */
const LEAD_MS = 100;

/** When each call is due, in ascending milliseconds since the Unix epoch. */
export type Schedule = readonly number[];

/** Both durations begin when the call was due. */
export interface TimedCall {
  /** How late the caller's timer started the call. */
  readonly startDelayMs: number;
  readonly latencyMs: number;
}

export interface FixedRateSystem {
  readonly name: string;
  /** The callers take turns, and together make `Pace.perSecond` calls per second. */
  readonly callers: readonly ((schedule: Schedule) => Promise<readonly TimedCall[]>)[];
}

/** Starts each call when it is due, even if earlier ones are in flight. Rejects if a call fails. */
export function runSchedule(operation: () => Promise<unknown>, schedule: Schedule): Promise<TimedCall[]> {
  const originMs = Date.now() - performance.now();
  return Promise.all(
    schedule.map(async (dueAtMs) => {
      const sinceDueMs = (): number => originMs + performance.now() - dueAtMs;
      // A timer can fire up to a millisecond early.
      while (sinceDueMs() < 0) {
        await sleep(Math.max(1, -sinceDueMs()));
      }
      const startDelayMs = sinceDueMs();
      await operation();
      return { startDelayMs, latencyMs: sinceDueMs() };
    }),
  );
}

/**
 * Measures the systems in alternating rounds, without a warm-up. A figure's values are the medians of the rounds, and its
 * percentiles are those of all calls. Also returns the ratios of each system's latency to that of the first.
 */
export async function compareAtFixedRate(
  { repeats, isQuick }: Pick<ScenarioSettings, 'repeats' | 'isQuick'>,
  name: string,
  systems: readonly FixedRateSystem[],
  pace: Pace = DEFAULT_PACE,
): Promise<Figure[]> {
  const count = Math.ceil((pace.calls * (isQuick ? QUICK_SHARE : 1)) / repeats);
  const results = await alternate(systems, repeats, (system) => runRound(system, count, pace.perSecond));
  const mediansOf = (at: number, field: keyof TimedCall): number[] =>
    (results[at] ?? []).map((calls) => median(calls.map((call) => call[field])));
  const reference = mediansOf(0, 'latencyMs');
  return results.flatMap((rounds, at) => {
    const label = `${name}: ${systems[at]?.name}`;
    const medians = mediansOf(at, 'latencyMs');
    const sorted = Float64Array.from(rounds.flat(), ({ latencyMs }) => latencyMs).sort();
    const ratios = medians.map((value, round) => value / (reference[round] ?? Number.NaN));
    return [
      { ...plainFigure(label, 'ms', medians), p50Ms: [percentile(sorted, 0.5)], p99Ms: [percentile(sorted, 0.99)] },
      plainFigure(`  ${label}, timer delay`, 'ms', mediansOf(at, 'startDelayMs')),
      ...(at === 0 ? [] : [plainFigure(`  ${label} / ${systems[0]?.name}`, 'x', ratios)]),
    ];
  });
}

async function runRound({ callers }: FixedRateSystem, count: number, perSecond: number): Promise<TimedCall[]> {
  const startAtMs = Date.now() + Math.max(LEAD_MS, 1000 / perSecond);
  const schedule = Array.from({ length: count }, (_, call) => startAtMs + (call * 1000) / perSecond);
  const runs = callers.map((run, at) => run(schedule.filter((_, call) => call % callers.length === at)));
  return (await Promise.all(runs)).flat();
}
