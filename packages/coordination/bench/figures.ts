/** Durations, and the lines that are printed of them. */
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';

export async function timeMs(run: () => Promise<unknown>): Promise<number> {
  const startMs = performance.now();
  await run();
  return performance.now() - startMs;
}

/** Of the durations, `share` are no longer than this. */
export function percentile(durationsMs: Iterable<number>, share: number): number {
  const sorted = Float64Array.from(durationsMs).sort();
  return sorted[Math.ceil(share * sorted.length) - 1] ?? Number.NaN;
}

/** User and system time of this process, as the share of one core since `sinceMs`. */
export function cpuShare(since: { readonly cpu: NodeJS.CpuUsage; readonly startMs: number }): number {
  const { user, system } = process.cpuUsage(since.cpu);
  return (user + system) / 1000 / (performance.now() - since.startMs);
}

/** What is left after a collection of garbage. */
export function heapMiB(): number {
  setFlagsFromString('--expose-gc');
  runInNewContext('gc()');
  return Math.round(process.memoryUsage().heapUsed / 2 ** 20);
}

export function print(name: string, value: string, limit: string): void {
  console.log(`${name.padEnd(60)} ${value.padStart(22)}   ${limit}`);
}

export const ms = (durationMs: number): string => `${durationMs.toFixed(3)} ms`;
