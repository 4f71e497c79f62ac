/**
 * Saves the state of a replica that is about to be erased, or overwritten with another replica's state. The result is a
 * backup that `GroupClient.restore` reads.
 */

import { dirname, join } from 'node:path';
import { CorruptionError, SnapshotError } from 'zlayer-consensus';
import { NO_LOG_ID, type SnapshotReader } from 'zlayer-consensus/ports';
import { CopyMeter, crcOf } from 'zlayer-consensus/toolkit';
import type { GroupRecord } from '../catalogue/catalogue-state.ts';
import { type GroupName, nameHashOf } from '../catalogue/names.ts';
import { type NameHash, nameHashText } from '../log/name-hash.ts';
import type { SharedLog } from '../log/shared-log.ts';
import { BackupFiles } from './backup-files.ts';
import type { SnapshotInfo } from './protocol.ts';
import { withClusterVersion } from './required-version.ts';

/** A backup numbers its snapshot files, and this backup has only one. */
const FILE_NUMBER = 1;

/** Stands for an unknown kind or hash in a manifest. No kind can have this name. */
export const UNKNOWN = '?';

/** Returns the name under which a replica is saved whose group the catalogue does not know. */
export function unnamedGroup(nameHash: NameHash | undefined): GroupName {
  return { kind: UNKNOWN, key: nameHash === undefined ? UNKNOWN : nameHashText(nameHash) };
}

/** True if `saved` is a result of `unnamedGroup`, and its replica may have belonged to the group `name`. */
export function mayHaveName(saved: GroupName, name: GroupName): boolean {
  return saved.kind === UNKNOWN && [UNKNOWN, nameHashText(nameHashOf(name))].includes(saved.key);
}

/** Durably moves a replica's own files next to the backups. Resolves with their new path; `null` if there are none. */
export async function setFilesAside(
  { backups }: Pick<SharedLog, 'backups'>,
  directory: string | undefined,
  newName: string,
): Promise<string | null> {
  if (backups === undefined || directory === undefined || !(await backups.fileSystem.exists(directory))) {
    return null;
  }
  const { fileSystem } = backups;
  const path = join(backups.directory, newName);
  await fileSystem.makeDirectory(backups.directory);
  await fileSystem.rename(directory, path);
  await fileSystem.syncDirectory(backups.directory);
  await fileSystem.syncDirectory(dirname(directory));
  return path;
}

/**
 * Resolves with the backup's directory, once the backup is durable and has been read back.
 * @param reserveBytes - The disk space that must stay free.
 * @param tail - The encoded entries that follow the snapshot, or the whole log if there is no snapshot.
 * @throws CorruptionError only if the replica's own snapshot is corrupt
 */
export async function saveReplacedState(
  log: Pick<SharedLog, 'backups' | 'freeBytes'>,
  { id: group, kind, key }: Pick<GroupRecord, 'id' | 'kind' | 'key'>,
  backupId: string,
  {
    reader,
    tail,
    reserveBytes,
    clusterVersion,
  }: {
    readonly reader: SnapshotReader | null;
    readonly tail: Uint8Array;
    readonly reserveBytes: number;
    readonly clusterVersion: number;
  },
): Promise<string> {
  const { backups } = log;
  if (backups === undefined) {
    throw new SnapshotError('this host has no data directory in which to save the state of a replica');
  }
  const meter = new CopyMeter({
    sizeBytes: (reader?.snapshot.sizeBytes ?? 0) + tail.byteLength,
    reserveBytes,
    freeBytes: () => log.freeBytes(),
    toError: (problem) => new SnapshotError(`cannot save the state of group ${group}: ${problem}`),
  });
  await meter.check();
  const { fileSystem } = backups;
  const { lastLogId, lastTimeMs } = reader?.snapshot.meta ?? { lastLogId: NO_LOG_ID, lastTimeMs: 0 };
  const directory = join(backups.directory, `${group}-${lastLogId.index}-${backupId}`);
  const files = new BackupFiles(fileSystem, directory);
  await files.create();
  try {
    const written = await files.writeSnapshot(FILE_NUMBER, meter, async (file) => {
      let sizeBytes = 0;
      let checksum = 0;
      for await (const chunk of reader?.chunks(0) ?? []) {
        await file.write(sizeBytes, chunk);
        sizeBytes += chunk.byteLength;
        checksum = crcOf([chunk], checksum);
      }
      if (reader !== null && checksum !== reader.snapshot.checksum) {
        throw new CorruptionError(`the snapshot of group ${group} does not match its checksum`);
      }
      await file.write(sizeBytes, tail);
      return { sizeBytes: sizeBytes + tail.byteLength, checksum: crcOf([tail], checksum), tailBytes: tail.byteLength };
    });
    const snapshot = { id: backupId, codecId: reader?.snapshot.codecId ?? 'none', lastLogId, lastTimeMs, ...written };
    await readBack(files, snapshot);
    await files.writeManifest([
      { kind, key, number: FILE_NUMBER, snapshot: withClusterVersion(snapshot, clusterVersion) },
    ]);
    return directory;
  } catch (error) {
    await Promise.allSettled([fileSystem.remove(directory)]);
    throw error;
  }
}

async function readBack(files: BackupFiles, snapshot: SnapshotInfo): Promise<void> {
  try {
    for await (const _part of files.readSnapshot(FILE_NUMBER, snapshot)) {
      // Reading verifies the file.
    }
  } catch (cause) {
    throw new SnapshotError(`the backup of a replica cannot be read back: ${String(cause)}`, cause);
  }
}
