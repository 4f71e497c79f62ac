/** Stores the backup file that a running node sends. */

import { dirname, resolve } from 'node:path';
import { SYNC_EVERY_BYTES } from '../adapters/storage/snapshots/file-snapshot-writer.ts';
import { checkedFileSystem } from '../adapters/system/file-io.ts';
import { systemFileSystem } from '../adapters/system/system-file-system.ts';
import { DEFAULT_CONFIG } from '../base/config.ts';
import { StorageError } from '../base/errors.ts';
import type { FileSystem, OpenFile } from '../base/ports/file-system.ts';
import { CopyMeter } from '../base/storage/copy-room.ts';
import { type BackupContent, checkNewFile, publishBackup } from './backup.ts';
import type { OfflineOptions } from './progress.ts';

/** The options of `receiveBackup`. `onProgress` reports the verification. */
export interface ReceiveBackupOptions extends OfflineOptions {
  /** The file to write. It must not exist yet, but its parent directory must. */
  readonly file: string;
  /** Requests the backup, and passes its bytes and their total number to `store`. */
  readonly download: (store: (chunks: AsyncIterable<Uint8Array>, sizeBytes: number) => Promise<void>) => Promise<void>;
}

/**
 * Writes a backup from a stream. The file appears only once it has been synced and read back. Nothing is requested if the
 * file cannot be created.
 * @throws StorageError if the file exists or cannot be written, or the disk has no room for it
 * @throws CorruptionError if the bytes are no intact backup
 */
export async function receiveBackup(
  options: ReceiveBackupOptions,
  fileSystem: FileSystem = checkedFileSystem(systemFileSystem),
): Promise<BackupContent> {
  const file = resolve(options.file);
  await checkNewFile(file);
  const fill = async (partial: string): Promise<void> => {
    const target = await fileSystem.openForWriting(partial);
    try {
      await options.download(async (chunks, sizeBytes) => {
        const meter = new CopyMeter({
          sizeBytes,
          // A running node may share the disk.
          reserveBytes: DEFAULT_CONFIG.minFreeDiskBytes,
          freeBytes: () => fileSystem.freeBytes(dirname(file)),
          toError: (problem) => new StorageError(`cannot write ${file}: ${problem}`),
        });
        await meter.check();
        await writeAll(target, meter.measure(chunks));
      });
    } finally {
      await target.close();
    }
  };
  return await publishBackup({ file, fill }, options, fileSystem);
}

async function writeAll(target: OpenFile, chunks: AsyncIterable<Uint8Array>): Promise<void> {
  let writtenBytes = 0;
  let syncedBytes = 0;
  for await (const chunk of chunks) {
    await target.write(writtenBytes, chunk);
    writtenBytes += chunk.byteLength;
    if (writtenBytes - syncedBytes >= SYNC_EVERY_BYTES) {
      await target.sync();
      syncedBytes = writtenBytes;
    }
  }
  await target.sync();
}
