/** Read access to the states in a backup of groups, for `zlayer-consensus inspect --state`. */

import type { LogId } from 'zlayer-consensus';
import { checkedFileSystem, systemFileSystem } from 'zlayer-consensus/toolkit';
import { type GroupName, nameText } from '../catalogue/names.ts';
import { BackupFiles } from './backup-files.ts';
import type { SnapshotInfo } from './protocol.ts';

/** The state of one group in a backup. */
export interface BackupState extends GroupName {
  /**
   * The group's snapshot; `null` if the group could not be backed up. Pass it to `readSnapshotRows` of
   * `zlayer-consensus/offline`.
   */
  readonly snapshot: {
    /** The last entry that the state includes. Index 0 means the initial state, which has no bytes. */
    readonly position: LogId;
    /** True if log entries follow the state, as they may in a backup made with `force`, which needs no quorum. */
    readonly hasLaterEntries: boolean;
    readonly codecId: string;
    /**
     * The bytes of the state. Iterating reads the file, and throws a `CorruptionError` if it does not match its
     * checksum.
     */
    readonly chunks: AsyncIterable<Uint8Array>;
  } | null;
}

/**
 * Lists the groups in a directory that `GroupClient.backup` has written, sorted by name. It needs no cluster.
 * @throws CorruptionError if the backup is incomplete, or its manifest is corrupt
 * @throws StorageError if the directory cannot be read
 */
export async function readBackupStates(directory: string): Promise<BackupState[]> {
  const files = new BackupFiles(checkedFileSystem(systemFileSystem), directory);
  const entries = (await files.readManifest()).sort((a, b) => (nameText(a) < nameText(b) ? -1 : 1));
  return entries.map(({ kind, key, number, snapshot }) => ({
    kind,
    key,
    snapshot: snapshot && {
      position: snapshot.lastLogId,
      hasLaterEntries: snapshot.tailBytes > 0,
      codecId: snapshot.codecId,
      chunks: stateChunks(files, number, snapshot),
    },
  }));
}

/**
 * Yields the bytes of the state. The log entries that follow the state in the file are not yielded, but are still read,
 * because the checksum covers them.
 */
async function* stateChunks(
  files: BackupFiles,
  fileNumber: number,
  snapshot: SnapshotInfo,
): AsyncGenerator<Uint8Array> {
  const stateBytes = snapshot.sizeBytes - snapshot.tailBytes;
  for await (const { offset, bytes } of files.readSnapshot(fileNumber, snapshot)) {
    const remainingStateBytes = Math.max(0, stateBytes - offset);
    yield bytes.subarray(0, remainingStateBytes);
  }
}
