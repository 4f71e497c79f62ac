/** A folder with one backup after the other: each is read again before older ones go. */

import { stat } from 'node:fs/promises';
import { join, resolve } from 'node:path';
import { ConsensusError, CorruptionError, StorageError } from '../base/errors.ts';
import { checkOptionNames, type OptionNames } from '../base/option-names.ts';
import { checkedFileSystem } from '../storage/file-io.ts';
import { systemFileSystem } from '../system/system-file-system.ts';
import { systemClock, systemRandom } from '../system/system-ports.ts';
import { type BackupReport, backupStorage } from './backup-storage.ts';
import { findingText } from './finding.ts';
import { type InspectBackupOptions, inspectBackup } from './inspect-backup.ts';
import { backupName, outdated, type RetentionOptions } from './kept-backups.ts';
import { restoreBackup } from './restore-backup.ts';
import { verifyStorage } from './verify-storage.ts';
import { type OfflineOptions, WORK_OPTIONS } from './work.ts';

/** What to back up, where to, and what stays there. */
export interface BackupIntoOptions extends OfflineOptions, RetentionOptions {
  /** As for `openDurableStorage`. */
  readonly directory: string;
  /** Of this node alone; made if it is not there. */
  readonly folder: string;
  /**
   * A directory on a local disk, with room for the data; made if it is not there. Each backup is restored in it, all of
   * that is read, and it is removed again. Default: the backup is only read again.
   */
  readonly restoreIn?: string | undefined;
  /**
   * The cluster's current commit index, confirmed by the caller; the backup must reach it. Without it no older backup is
   * deleted, because the files of a stale node look like those of an idle cluster.
   */
  readonly minIndex?: number | undefined;
  /** The id of the cluster that `minIndex` is from, as in its status; the directory must belong to it. Default: any. */
  readonly clusterId?: string | null | undefined;
}

/** What the new backup holds, and the names of those that went. */
export interface BackupIntoReport extends BackupReport {
  readonly removed: readonly string[];
  /** Why it was read again, but not restored in `restoreIn`: there was no room, for instance. */
  readonly restoreError: StorageError | null;
}

const OPTIONS: OptionNames<BackupIntoOptions> = {
  ...WORK_OPTIONS,
  directory: 'text',
  folder: 'text',
  keepCount: 'count?',
  keepMs: 'count?',
  restoreIn: 'text?',
  minIndex: 'count?',
  clusterId: true,
};

const PARTIAL = /^backup-\d{8}T\d{6}Z\.[\da-f-]+\.partial$/;
/** A backup that has written nothing for so long was killed. */
const ABANDONED_MS = 60 * 60_000;

const fileSystem = checkedFileSystem(systemFileSystem);

/**
 * As `backupStorage`, into a file named after the time. When all of it was read again, or restored, and is sound, the
 * oldest go that need not stay; else the new one does, and this throws. One that could only be read stays: see `restoreError`.
 * Older backups are deleted only if `minIndex` is set.
 * @throws StorageError if the backup is stale (`minIndex`) or of another cluster (`clusterId`); it is discarded, and no other is deleted
 */
export async function backupInto(options: BackupIntoOptions): Promise<BackupIntoReport> {
  checkOptionNames('backupInto', options, OPTIONS);
  const { directory, minIndex, signal, onProgress, openStateReader } = options;
  const folder = resolve(options.folder);
  await fileSystem.makeDirectory(folder);
  const nowMs = systemClock.wallMs();
  await removeAbandoned(folder, nowMs);
  const file = join(folder, backupName(nowMs));
  const report = await backupStorage({ directory, file, enoughIndex: minIndex, signal, onProgress, openStateReader });
  let restoreError: StorageError | null = null;
  try {
    checkFreshness(report, options);
    await inspectBackup({ file, signal, onProgress });
    if (options.restoreIn !== undefined) {
      restoreError = await tryRestore(options.restoreIn, { file, signal, onProgress });
    }
  } catch (error) {
    await fileSystem.remove(file);
    throw error;
  }
  const removed = minIndex === undefined ? [] : outdated(await fileSystem.list(folder), options, nowMs);
  for (const name of removed) {
    await fileSystem.remove(join(folder, name));
  }
  return { ...report, removed, restoreError };
}

/** Without this check, a stale node would replace every good backup by a copy of the same old state. */
function checkFreshness({ directory, header }: BackupReport, { minIndex, clusterId }: BackupIntoOptions): void {
  const { lastLogId, source } = header;
  const problem = `backup discarded, and none deleted: ${directory}`;
  if (clusterId !== undefined && source.clusterId !== clusterId) {
    throw new StorageError(`${problem} belongs to cluster ${source.clusterId}, not to cluster ${clusterId}`);
  }
  if (minIndex !== undefined && lastLogId.index < minIndex) {
    throw new StorageError(
      `${problem} ends at index ${lastLogId.index}, but the cluster has committed index ${minIndex}`,
    );
  }
}

async function removeAbandoned(folder: string, nowMs: number): Promise<void> {
  for (const name of (await fileSystem.list(folder)).filter((each) => PARTIAL.test(each))) {
    const path = join(folder, name);
    // One that can't be removed must not prevent backups.
    await stat(path)
      .then(({ mtimeMs }) => (nowMs - mtimeMs > ABANDONED_MS ? fileSystem.remove(path) : undefined))
      .catch(() => undefined);
  }
}

/**
 * Resolves with what is wrong with the place, which says nothing of the backup.
 * @throws CorruptionError when no node could start from it
 */
async function tryRestore(parent: string, { file, ...work }: InspectBackupOptions): Promise<StorageError | null> {
  const place = join(resolve(parent), `restored-${systemRandom.uniqueId()}`);
  try {
    await fileSystem.makeDirectory(place);
    const directory = join(place, 'data');
    await restoreBackup({ file, directory, nodeId: 1, address: 'nowhere:1', bumpIndex: 0, ...work });
    const { isIntact, issues } = await verifyStorage({ directory, ...work });
    if (!isIntact) {
      throw new CorruptionError(`${file} can't be restored: ${issues.map(findingText).join('; ')}`);
    }
    return null;
  } catch (error) {
    if (ConsensusError.is(error) && error.code === 'STORAGE') {
      return error as StorageError;
    }
    throw error;
  } finally {
    await fileSystem.remove(place).catch(() => undefined);
  }
}
