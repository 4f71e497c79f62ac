/** Disk helpers for the benchmarks: scratch directories, the raw disk baseline, and a simulated slow disk. */
import { mkdir, mkdtemp, open, rm } from 'node:fs/promises';
import { join, resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type { LogStore } from 'zlayer-consensus/ports';
import { LogView } from 'zlayer-consensus/test-support';
import { type LoadResult, runLoad } from './load.ts';

/** In the working directory, because the system's temporary directory may be in memory. */
const FOLDER = resolve('.bench');

export interface Scratch {
  readonly directory: string;
  remove(): Promise<void>;
}

export async function makeScratch(): Promise<Scratch> {
  await mkdir(FOLDER, { recursive: true });
  const directory = await mkdtemp(join(FOLDER, 'scratch-'));
  return { directory, remove: () => rm(directory, { recursive: true, force: true, maxRetries: 3 }) };
}

/** Measures the disk alone: appends `bytes` to a file and calls fdatasync, repeatedly and sequentially. */
export async function measureDisk(bytes: number, durationMs: number): Promise<LoadResult> {
  const scratch = await makeScratch();
  const file = await open(join(scratch.directory, 'disk-limit'), 'a');
  const data = Buffer.alloc(bytes, 1);
  const result = await runLoad(() => file.write(data).then(() => file.datasync()), {
    inFlight: 1,
    length: { durationMs },
  });
  await file.close();
  await scratch.remove();
  return result;
}

const SYNC_MS = 10;
const BYTES_PER_MS = 4000;

/** Simulates a slow disk for the stores of a class: each append takes at least 10 ms, and throughput is limited to 4 MB/s. */
export function slowDown(prototype: LogStore): void {
  const { append } = prototype;
  let busyUntilMs = 0;
  prototype.append = async function (entries) {
    const nowMs = performance.now();
    const bytes = entries.reduce((sum, { payload }) => sum + payload.byteLength, 0);
    busyUntilMs = Math.max(busyUntilMs, nowMs) + bytes / BYTES_PER_MS;
    await Promise.all([append.call(this, entries), sleep(busyUntilMs - nowMs + SYNC_MS)]);
  };
}

/** Returns the number of batches in a node's log; each took one synchronous write. The node may be running. */
export async function batchCount(directory: string): Promise<number> {
  return await LogView.use(join(directory, 'log'), true, async ({ log }) => log.end.batchNumber);
}
