/** Warm-up and repeats: how each figure is measured. */
import { type Figure, type Floor, loadFigure } from './figure.ts';
import type { LoadOptions, LoadResult, RunLength } from './load.ts';
import type { ScenarioSettings } from './scenario.ts';

/** Puts load on something, here or in another process. */
export type LoadRunner = (options: LoadOptions) => Promise<LoadResult>;

export interface MeasuredLoad {
  readonly name: string;
  readonly inFlight: number;
  readonly floor?: Floor;
}

/** One run of a throughput measurement. Long enough for several collections of garbage. */
export function runLength({ isQuick, seconds }: ScenarioSettings): RunLength {
  return { durationMs: 1000 * (seconds ?? (isQuick ? 0.2 : 1.5)) };
}

/** Those of a scenario's levels of load that are wanted. */
export function chosenLevels({ inFlight }: ScenarioSettings, levels: readonly number[]): readonly number[] {
  return inFlight.length === 0 ? levels : levels.filter((level) => inFlight.includes(level));
}

/** Those of a scenario's cases that are wanted. */
export function chosenCases<Case extends { readonly name: string }>(
  { cases }: ScenarioSettings,
  all: readonly Case[],
): readonly Case[] {
  return all.filter(({ name }) => cases.length === 0 || cases.some((part) => name.includes(part)));
}

/** One run that nobody counts, so that code is compiled and buffers are grown; then the repeats. */
export async function measureLoad(
  settings: ScenarioSettings,
  { name, inFlight, floor }: MeasuredLoad,
  run: LoadRunner,
): Promise<Figure> {
  const options: LoadOptions = { inFlight, length: runLength(settings) };
  await run(options);
  const runs = await repeat(settings.repeats, () => run(options));
  return loadFigure(name, runs, floor);
}

/** Runs something several times, one after the other. */
export async function repeat<Result>(times: number, run: () => Promise<Result>): Promise<Result[]> {
  const results: Result[] = [];
  for (let time = 0; time < times; time += 1) {
    results.push(await run());
  }
  return results;
}

/** How long something takes, in ms. */
export async function timeMs(run: () => Promise<unknown>): Promise<number> {
  const startMs = performance.now();
  await run();
  return performance.now() - startMs;
}
