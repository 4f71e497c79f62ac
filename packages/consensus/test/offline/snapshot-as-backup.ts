/** Makes backups that no running node would write, for the tests of what reads them. */
import assert from 'node:assert/strict';
import { encodeHeader, openSnapshotFile } from '../../src/adapters/storage/snapshots/snapshot-file.ts';
import { systemFileSystem } from '../../src/adapters/system/system-file-system.ts';
import type { FileSystem } from '../../src/base/ports/file-system.ts';
import { writeBackup } from '../../src/offline/backup.ts';
import { inspectStorage } from '../../src/offline/inspect.ts';
import { ProgressTracker } from '../../src/offline/progress.ts';
import { readSnapshot } from '../../src/offline/scan-files.ts';

/** Writes the newest snapshot of a data directory as a backup, whatever its age. */
export async function saveSnapshotAsBackup(directory: string, file: string, target?: FileSystem): Promise<void> {
  const { identity: source, snapshots } = await inspectStorage({ directory });
  const { path } = snapshots[0] ?? assert.fail(`${directory} has no snapshot`);
  const header = encodeHeader({ ...(await openSnapshotFile(systemFileSystem, path)).header, source });
  await writeBackup({ file, header, chunks: readSnapshot(path, new ProgressTracker({})) }, {}, target);
}
