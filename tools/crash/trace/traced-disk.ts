/** What the disk of a traced run may hold when the power fails: its calls, done once more on a simulated one. */
import { mkdirSync, writeFileSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';
import type { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { MemFileSystem } from '../../../packages/testing/src/simulated/disk/mem-file-system.ts';
import type { TracedCall } from './strace-reader.ts';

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

export function writeOut(disk: MemFileSystem, directory: string): void {
  mkdirSync(directory);
  for (const path of disk.filePaths()) {
    writeFileSync(join(directory, basename(path)), disk.fileBytes(path));
  }
}
