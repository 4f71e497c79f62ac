/** Runs a test file with some sources replaced, until its first failure. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { COMPILE_CACHE, SOURCE_FLAGS } from '../../../test/support/source-flags.ts';

export interface TestRun {
  /** The title of the first test that failed, or how the process ended; `null` if the file passed. */
  readonly failure: string | null;
  readonly durationMs: number;
  /** The numbers that the probes in the sources have reported. */
  readonly reached: ReadonlySet<number>;
}

/** @param sources - The texts that replace source files, by their paths from the root of the repository. */
export async function runOnSources(
  test: string,
  sources: Readonly<Record<string, string>>,
  timeoutMs: number,
): Promise<TestRun> {
  const folder = mkdtempSync(join(tmpdir(), 'zlayer-mutant-'));
  const files = { sources: join(folder, 'sources.json'), reached: join(folder, 'reached') };
  writeFileSync(files.sources, JSON.stringify(sources));
  writeFileSync(files.reached, '');
  const startMs = performance.now();
  try {
    const preload = new URL(`./preload.ts?${new URLSearchParams(files)}`, import.meta.url);
    const failure = await runUntilFailure(test, preload, timeoutMs);
    const reached = new Set(readFileSync(files.reached, 'utf8').match(/\d+/g)?.map(Number));
    return { failure, durationMs: performance.now() - startMs, reached };
  } finally {
    rmSync(folder, { recursive: true });
  }
}

async function runUntilFailure(test: string, preload: URL, timeoutMs: number): Promise<string | null> {
  const untrackedPromises = import.meta.resolve('../../shared/untracked-promises.ts');
  const flags = [...SOURCE_FLAGS, `--import=${untrackedPromises}`, `--import=${preload}`, '--test-reporter=tap'];
  // The test gets a process group, so that the processes that it has started end with it.
  const child = spawn(process.execPath, [...flags, test], {
    env: { NODE_COMPILE_CACHE: COMPILE_CACHE, ...process.env, NODE_TEST_CONTEXT: undefined },
    stdio: ['ignore', 'pipe', 'ignore'],
    detached: true,
  });
  const kill = (): void => killGroup(child.pid);
  let failure: string | null = null;
  const fail = (reason: string): void => {
    failure ??= reason;
    kill();
  };
  const timer = setTimeout(() => fail(`no result within ${Math.round(timeoutMs / 1000)} s`), timeoutMs);
  process.on('exit', kill);
  createInterface({ input: child.stdout }).on('line', (line) => {
    const [, title] = /^ *not ok \d+ - (.*)/.exec(line) ?? [];
    if (title !== undefined) {
      fail(title);
    }
  });
  const [code, signal] = await once(child, 'exit');
  clearTimeout(timer);
  process.off('exit', kill);
  kill();
  return failure ?? (code === 0 ? null : `the process exited with ${signal ?? code}`);
}

function killGroup(pid: number | undefined): void {
  try {
    if (pid !== undefined) {
      process.kill(-pid, 'SIGKILL');
    }
  } catch (error) {
    const hasEnded = Object(error).code === 'ESRCH';
    if (!hasEnded) {
      throw error;
    }
  }
}
