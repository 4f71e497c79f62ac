/** Simulates power cuts during a traced run, by replaying its system calls on an in-memory disk, and checks the log. */
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, dirname, join } from 'node:path';
import { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { MemFileSystem } from '../../../packages/testing/src/simulated/disk/mem-file-system.ts';
import { logCrashes } from '../log/log-crashes.ts';
import type { TracedCall } from './strace-reader.ts';
import { reportsUpTo, type TracedRun } from './traced-run.ts';

/** `isHonest: false` simulates a disk that ignores syncs, to show that the checks detect data loss. */
export interface DiskHonesty {
  readonly isHonest: boolean;
}

export interface PowerCut extends DiskHonesty {
  /** The trace line of the cut. Calls that began by then are replayed; only those that returned count as complete. */
  readonly line: number;
  readonly random: SeededRandom;
}

/** Returns the files of one directory after the cut. `random` chooses which unsynced data survives. */
export async function diskAfter(
  calls: readonly TracedCall[],
  directory: string,
  { line, isHonest, random }: PowerCut,
): Promise<MemFileSystem> {
  const disk = new MemFileSystem();
  await disk.makeDirectory(directory);
  for (const call of calls) {
    const isThere = call.path === directory || dirname(call.path) === directory;
    if (isThere && call.beginLine <= line) {
      await repeat(call, disk, isHonest && call.endLine <= line);
    }
  }
  return disk.crash(random);
}

/** Replays one call. It makes data durable only if `isOver` is true. */
async function repeat(call: TracedCall, disk: MemFileSystem, isOver: boolean): Promise<void> {
  switch (call.type) {
    case 'open':
      if (call.mayCreate) {
        await (await disk.openForWriting(call.path)).close();
      }
      return;
    case 'write': {
      const file = await disk.openForWriting(call.path);
      await file.write(call.position ?? 0, call.bytes);
      if (call.isSynchronous && isOver) {
        await file.sync();
      }
      await file.close();
      return;
    }
    case 'sync':
      if (isOver) {
        await sync(call.path, disk);
      }
      return;
    case 'rename':
      await disk.rename(call.path, call.to);
      return;
    case 'remove':
      await disk.remove(call.path);
  }
}

async function sync(path: string, disk: MemFileSystem): Promise<void> {
  if (!disk.filePaths().includes(path)) {
    await disk.syncDirectory(path);
    return;
  }
  const file = await disk.openForWriting(path);
  await file.sync();
  await file.close();
}

function writeOut(disk: MemFileSystem, directory: string): void {
  mkdirSync(directory);
  for (const path of disk.filePaths()) {
    writeFileSync(join(directory, basename(path)), disk.fileBytes(path));
  }
}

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
  const scratch = mkdtempSync(join(tmpdir(), 'zlayer-power-'));
  const problems: string[] = [];
  let acknowledged = 0;
  try {
    for (let cut = 0; cut < cuts; cut += 1) {
      const line = random.integer(0, run.lineCount);
      const directory = join(scratch, String(cut));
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
    rmSync(scratch, { recursive: true });
  }
  return { cuts, acknowledged, problems };
}
