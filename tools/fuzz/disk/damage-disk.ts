/** Makes a disk that differs from a recorded one in a few places, with checksums that are right. */
import { dirname } from 'node:path';
import type { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { MemFileSystem } from '../../../packages/testing/src/simulated/disk/mem-file-system.ts';
import { mutateBytes } from '../mutation/mutate-bytes.ts';
import type { RecordedDisk } from '../recording/recording.ts';
import { repairSegment } from './repair-segment.ts';
import { repairSnapshotFile } from './repair-snapshot-file.ts';

export interface DamagedDisk {
  readonly disk: MemFileSystem;
  /** A description of each change. */
  readonly damages: readonly string[];
}

/** The fraction of changes that delete or replace a file, so that each file is valid but the store is inconsistent. */
const MISPLACED_SHARE = 0.2;

export async function damageDisk({ files }: RecordedDisk, random: SeededRandom): Promise<DamagedDisk> {
  const copy = new Map(files);
  const damages = Array.from({ length: random.pick([1, 1, 2, 3]) }, () => damage(copy, random));
  const disk = new MemFileSystem();
  for (const [path, bytes] of copy) {
    await disk.makeDirectory(dirname(path));
    const file = await disk.openForWriting(path);
    await file.write(0, bytes);
    await file.close();
  }
  return { disk, damages };
}

/** Mutates a file and repairs its checksums, deletes it, or copies it over another file. */
function damage(files: Map<string, Uint8Array>, random: SeededRandom): string {
  const paths = [...files.keys()];
  if (paths.length === 0) {
    return 'nothing';
  }
  const path = random.pick(paths);
  const bytes = files.get(path) ?? new Uint8Array();
  if (!random.chance(MISPLACED_SHARE)) {
    const mutated = mutateBytes(bytes, random, bytes);
    (path.endsWith('.log') ? repairSegment : repairSnapshotFile)(mutated);
    files.set(path, mutated);
    return `${path} changed`;
  }
  if (random.chance(0.5)) {
    files.delete(path);
    return `${path} removed`;
  }
  const other = random.pick(paths);
  files.set(other, bytes);
  return `${path} copied to ${other}`;
}
