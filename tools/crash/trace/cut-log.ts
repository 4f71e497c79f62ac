/** Simulates power cuts during a traced run, by replaying its system calls on an in-memory disk, and checks the log. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { logCrashes } from '../log/log-crashes.ts';
import { type DiskHonesty, diskAfter, writeOut } from './traced-disk.ts';
import { reportsUpTo, type TracedRun } from './traced-run.ts';

export interface PowerCuts {
  readonly cuts: number;
  /** The number of acknowledged writes that were found, summed over all cuts. */
  readonly acknowledged: number;
  /** One description for each failed check. */
  readonly problems: readonly string[];
}

export interface PowerCutOptions extends DiskHonesty {
  readonly cuts: number;
  readonly seed: number;
}

/** Cuts the power at random lines of the trace. A random subset of the unsynced data survives each cut. */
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
