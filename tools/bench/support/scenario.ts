/** The scenario interface, and helpers for writing scenarios. Each scenario measures its figures in its own process. */
import { type Figure, loadFigure, plainFigure, type Target } from './figure.ts';
import type { LoadOptions, LoadResult, RunLength } from './load.ts';

export interface ScenarioSettings {
  /** The number of samples per figure. */
  readonly repeats: number;
  /** Use small workloads, only to check that everything runs. The results are not comparable. */
  readonly isQuick: boolean;
  /** The concurrency levels to measure; empty for all. */
  readonly inFlight: readonly number[];
  /** Substrings of the names of the cases to measure; empty for all. */
  readonly cases: readonly string[];
  /** The duration of each load; `null` for the scenario's default. */
  readonly seconds: number | null;
  /** The size of the data; absent for the scenario's default. */
  readonly megabytes?: number | undefined;
  /** The folder of the checkout whose packages `scale`, `ledger` and `tables` measure. */
  readonly checkout: string;
  /** Whether to measure other Raft implementations too. */
  readonly hasPeers: boolean;
}

export interface Scenario {
  /** The name on the command line, which is also the file name. */
  readonly name: string;
  /** Describes the workload, the cluster, and where the callers run. */
  readonly title: string;
  /** The default number of samples per figure, if the usual one would take too long. */
  readonly repeats?: number;
  /** Yields each figure as soon as it is measured, so that a later failure does not lose it. */
  measure(settings: ScenarioSettings): AsyncIterable<Figure>;
}

/** The RPC methods of a scenario process. It sends each `Figure` as an event. */
export type ScenarioMethods = {
  readonly measure: { readonly params: ScenarioSettings & { readonly name: string }; readonly result: null };
};

/** Runs a load, in this process or in another one. */
export type LoadRunner = (options: LoadOptions) => Promise<LoadResult>;

export interface MeasuredLoad {
  readonly name: string;
  readonly inFlight: number;
  readonly target?: Target;
}

/** Returns the length of one throughput run. The default covers several garbage collections. */
export function runLength({ isQuick, seconds }: ScenarioSettings): RunLength {
  return { durationMs: 1000 * (seconds ?? (isQuick ? 0.2 : 1.5)) };
}

const WARM_UP_CALLS = 20_000;
const WARM_UP_CALLS_MAX = 150_000;
const WARM_UP_BYTES_MAX = WARM_UP_CALLS_MAX * 4096;

/**
 * V8 optimizes per-batch code only after tens of thousands of batches, and the segments of a log first have to grow. The
 * warm-up of a comparison is therefore counted in calls, and has more of them for larger batches.
 */
export function warmUpCalls({ isQuick }: ScenarioSettings, inFlight: number, bytes: number = 256): number {
  const calls = Math.min(WARM_UP_CALLS * Math.sqrt(inFlight), WARM_UP_CALLS_MAX, WARM_UP_BYTES_MAX / bytes);
  return isQuick ? inFlight : Math.round(calls);
}

/** Filters a scenario's concurrency levels by `--in-flight`. */
export function chosenLevels({ inFlight }: ScenarioSettings, levels: readonly number[]): readonly number[] {
  return inFlight.length === 0 ? levels : levels.filter((level) => inFlight.includes(level));
}

/** Filters a scenario's cases by `--case`. */
export function chosenCases<Case extends { readonly name: string }>(
  { cases }: ScenarioSettings,
  all: readonly Case[],
): readonly Case[] {
  return all.filter(({ name }) => cases.length === 0 || cases.some((part) => name.includes(part)));
}

/** Runs the load once to warm up the JIT compiler and the buffers, and then once per repeat. */
export async function measureLoad(
  settings: ScenarioSettings,
  { name, inFlight, target }: MeasuredLoad,
  run: LoadRunner,
): Promise<Figure> {
  const options: LoadOptions = { inFlight, length: runLength(settings) };
  await run(options);
  const runs = await repeat(settings.repeats, () => run(options));
  return loadFigure(name, runs, target);
}

/** Runs the load on each system in turn, after a round of warm-up. Also returns the ratios of the first to the others. */
export async function compareLoads(
  settings: ScenarioSettings,
  { name, inFlight }: MeasuredLoad,
  systems: readonly { readonly name: string; readonly run: LoadRunner }[],
): Promise<Figure[]> {
  const runs = await alternate(systems, settings.repeats + 1, ({ run }) =>
    run({ inFlight, length: runLength(settings) }),
  );
  const figures = runs.map((all, at) => loadFigure(`${name}, ${inFlight}: ${systems[at]?.name}`, all.slice(1)));
  return figures.flatMap((figure, at) => {
    const ratios = figure.values.map((value, round) => (figures[0]?.values[round] ?? 0) / value);
    return at === 0 ? figure : [figure, plainFigure(`  ${systems[0]?.name} / ${figure.name}`, 'x', ratios)];
  });
}

/** Returns the results of each side. The order of the sides is reversed in every other round. */
export async function alternate<Side, Result>(
  sides: readonly Side[],
  rounds: number,
  run: (side: Side) => Promise<Result>,
): Promise<Result[][]> {
  const results = new Map(sides.map((side): [Side, Result[]] => [side, []]));
  for (let round = 0; round < rounds; round += 1) {
    for (const side of round % 2 === 0 ? sides : sides.toReversed()) {
      results.get(side)?.push(await run(side));
    }
  }
  return [...results.values()];
}

/** Calls `run` sequentially, and returns all results. */
export async function repeat<Result>(times: number, run: () => Promise<Result>): Promise<Result[]> {
  const results: Result[] = [];
  for (let time = 0; time < times; time += 1) {
    results.push(await run());
  }
  return results;
}

/** Returns the duration of `run` in milliseconds. */
export async function timeMs(run: () => Promise<unknown>): Promise<number> {
  const startMs = performance.now();
  await run();
  return performance.now() - startMs;
}
