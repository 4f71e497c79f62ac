/** Shows what is in a backup, after it has read all of it. */

import { resolve } from 'node:path';
import { checkOptionNames } from '../base/option-names.ts';
import { NO_MEMBERSHIP, type StoredMembership } from '../core/membership/membership.ts';
import { systemFileSystem } from '../system/system-file-system.ts';
import type { BackupHeader } from './backup-format.ts';
import { BackupReader } from './backup-reader.ts';
import { type OfflineOptions, WORK_OPTIONS, Work } from './work.ts';

/** Which backup to look at. */
export interface InspectBackupOptions extends OfflineOptions {
  readonly file: string;
}

/** What a backup says of itself. */
export interface BackupContent {
  readonly file: string;
  readonly sizeBytes: number;
  readonly header: BackupHeader;
  /** As of the last entry. */
  readonly membership: StoredMembership;
}

/**
 * Reads every byte and checks it.
 * @throws CorruptionError when it is damaged
 * @throws StorageError when it can't be read, or is no backup
 */
export async function inspectBackup(options: InspectBackupOptions): Promise<BackupContent> {
  checkOptionNames('inspectBackup', options, { ...WORK_OPTIONS, file: 'text' });
  const file = resolve(options.file);
  const reader = await BackupReader.open(systemFileSystem, file);
  try {
    const { header, sizeBytes } = reader;
    let membership = header.snapshot?.meta.membership ?? NO_MEMBERSHIP;
    for await (const part of reader.parts(new Work(options))) {
      if (part.type !== 'entries') {
        continue;
      }
      for (const entry of part.entries) {
        if (entry.membership !== null) {
          membership = { logId: entry.logId, membership: entry.membership };
        }
      }
    }
    return { file, sizeBytes, header, membership };
  } finally {
    await reader.close();
  }
}
