/** Measurement and output helpers. */
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';

export async function timeMs(run: () => Promise<unknown>): Promise<number> {
  const startMs = performance.now();
  await run();
  return performance.now() - startMs;
}

/** Returns the percentile given by `share`, which is between 0 and 1. */
export function percentile(durationsMs: Iterable<number>, share: number): number {
  const sorted = Float64Array.from(durationsMs).sort();
  return sorted[Math.ceil(share * sorted.length) - 1] ?? Number.NaN;
}

/** Returns the user and system time of this process since `since`, as a fraction of one core. */
export function cpuShare(since: { readonly cpu: NodeJS.CpuUsage; readonly startMs: number }): number {
  const { user, system } = process.cpuUsage(since.cpu);
  return (user + system) / 1000 / (performance.now() - since.startMs);
}

/** Returns the heap size after a garbage collection. */
export function heapMiB(): number {
  setFlagsFromString('--expose-gc');
  runInNewContext('gc()');
  return Math.round(process.memoryUsage().heapUsed / 2 ** 20);
}

export function print(name: string, value: string, limit: string): void {
  console.log(`${name.padEnd(60)} ${value.padStart(22)}   ${limit}`);
}

export const ms = (durationMs: number): string => `${durationMs.toFixed(3)} ms`;
