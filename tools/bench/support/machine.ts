/** Information about the machine and this process: hardware, versions, background load and resource usage. */
import { spawnSync } from 'node:child_process';
import { readFileSync, statSync } from 'node:fs';
import { availableParallelism, cpus, release, totalmem } from 'node:os';
import { setImmediate, setTimeout } from 'node:timers/promises';

export interface Machine {
  readonly cpu: string;
  readonly cores: number;
  readonly memoryGiB: number;
  readonly os: string;
  readonly node: string;
  readonly v8: string;
  /** The commit, with the suffix `+changes` if the code has uncommitted changes; `null` outside a repository. */
  readonly commit: string | null;
}

export function describeMachine(): Machine {
  return {
    cpu: cpus()[0]?.model ?? 'unknown',
    cores: availableParallelism(),
    memoryGiB: Math.round(totalmem() / 2 ** 30),
    os: `${process.platform} ${release()} ${process.arch}`,
    node: process.version,
    v8: process.versions.v8,
    commit: describeCommit(),
  };
}

/** How long the background load is sampled. */
const SAMPLE_MS = 1000;

/** Returns the number of cores that other programs use while this process is idle. */
export async function busyCores(): Promise<number> {
  const before = cpuTimes();
  await setTimeout(SAMPLE_MS);
  const after = cpuTimes();
  const busyMs = after.busyMs - before.busyMs;
  const totalMs = busyMs + after.idleMs - before.idleMs;
  return totalMs > 0 ? (busyMs / totalMs) * cpus().length : 0;
}

function cpuTimes(): { readonly busyMs: number; readonly idleMs: number } {
  let busyMs = 0;
  let idleMs = 0;
  for (const { times } of cpus()) {
    busyMs += times.user + times.nice + times.sys + times.irq;
    idleMs += times.idle;
  }
  return { busyMs, idleMs };
}

function describeCommit(): string | null {
  const commit = git(['rev-parse', 'HEAD']);
  if (commit === null) {
    return null;
  }
  return git(['status', '--porcelain', '--', 'packages', 'tools', 'package.json']) === ''
    ? commit
    : `${commit}+changes`;
}

function git(args: readonly string[]): string | null {
  const { status, stdout } = spawnSync('git', args, { encoding: 'utf8' });
  return status === 0 ? stdout.trim() : null;
}

/**
 * Returns the size of all reachable objects and buffers, after a full garbage collection.
 * @throws Error if the process was started without --expose-gc
 */
export async function liveBytes(): Promise<number> {
  const { gc } = globalThis;
  if (gc === undefined) {
    throw new Error('memory can only be measured in a process started with --expose-gc');
  }
  // Buffers are freed only after the collection that finds them. Under load, the tick in between creates new garbage,
  // so a second collection is needed.
  gc();
  await setImmediate();
  gc();
  const { heapUsed, external } = process.memoryUsage();
  return heapUsed + external;
}

/**
 * Returns the bytes written to the directory's device by all processes, or 0 outside Linux. The per-process
 * `write_bytes` counter is unusable here: it counts whole page-cache folios, such as 256 KiB for a write of one sector.
 */
export function deviceBytes(directory: string): number {
  const { dev } = statSync(directory);
  const [major, minor] = [(dev >>> 8) & 0xfff, (dev & 0xff) | ((dev >>> 12) & 0xfff00)];
  return numberIn(`/sys/dev/block/${major}:${minor}/stat`, /^\s*(?:\d+\s+){6}(\d+)/) * 512;
}

/** Returns the anonymous resident memory of this process, which excludes mapped files, or 0 outside Linux. */
export function anonymousMemoryBytes(): number {
  return numberIn('/proc/self/status', /^RssAnon:\s+(\d+) kB/m) * 1024;
}

function numberIn(path: string, pattern: RegExp): number {
  try {
    return Number(pattern.exec(readFileSync(path, 'utf8'))?.[1] ?? 0);
  } catch {
    return 0;
  }
}
