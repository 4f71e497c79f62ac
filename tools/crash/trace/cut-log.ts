/** Lets the power fail at moments of a traced run of the log, and looks at what the log is then. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { logCrashes } from '../log/log-crashes.ts';
import { type DiskHonesty, diskAfter, writeOut } from './traced-disk.ts';
import { reportsUpTo, type TracedRun } from './traced-run.ts';

export interface PowerCuts {
  readonly cuts: number;
  /** Writes that were acknowledged before a cut, summed over the cuts: all of them were there. */
  readonly acknowledged: number;
  /** What went wrong; empty when all is well. */
  readonly problems: readonly string[];
}

export interface PowerCutOptions extends DiskHonesty {
  readonly cuts: number;
  readonly seed: number;
}

/** Each at a random line of the trace, with some of what was not durable there. */
export async function cutPower(run: TracedRun, { cuts, seed, isHonest }: PowerCutOptions): Promise<PowerCuts> {
  const random = new SeededRandom(seed);
  const place = mkdtempSync(join(tmpdir(), 'zlayer-power-'));
  const problems: string[] = [];
  let acknowledged = 0;
  try {
    for (let cut = 0; cut < cuts; cut += 1) {
      const line = random.integer(0, run.lineCount);
      const directory = join(place, String(cut));
      writeOut(await diskAfter(run.calls, run.task.directory, { line, isHonest, random }), directory);
      try {
        const reports = reportsUpTo(run, line);
        const checked = await logCrashes.createChecker().check({ directory, seed: run.task.seed, reports });
        acknowledged += checked.acknowledged;
      } catch (error) {
        problems.push(`power cut at line ${line}: ${String(error).slice(0, 300)}`);
      }
      rmSync(directory, { recursive: true });
    }
  } finally {
    rmSync(place, { recursive: true });
  }
  return { cuts, acknowledged, problems };
}
