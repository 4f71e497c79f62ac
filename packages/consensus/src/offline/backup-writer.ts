/** Writes a backup under a temporary name, and renames it once it is complete and synced. */

import { dirname } from 'node:path';
import { StorageError } from '../base/errors.ts';
import { crcOf } from '../codec/crc.ts';
import { type Entry, lastIndexOf } from '../core/entry.ts';
import type { LogIndex } from '../core/ids.ts';
import type { FileSystem, OpenFile } from '../ports/file-system.ts';
import { storageFailure } from '../system/file-io.ts';
import { systemRandom } from '../system/system-ports.ts';
import { BACKUP_MAGIC, type BackupFrame, type BackupHeader, encodeFrame } from './backup-format.ts';

/** Records are batched into frames of up to this size. A larger record gets a frame of its own. */
const ENTRIES_BYTES = 256 * 1024;

export class BackupWriter {
  readonly #fileSystem: FileSystem;
  readonly #path: string;
  readonly #partialPath: string;
  readonly #file: OpenFile;
  #position = 0;
  #checksum = 0;
  /** The last index that the snapshot covers, and the last index that was written. */
  #coveredIndex: LogIndex = 0;
  #lastIndex: LogIndex = 0;
  #snapshotBytes = 0;
  #records: Uint8Array[] = [];
  #recordsBytes = 0;
  #firstIndex: LogIndex = 0;

  private constructor(
    fileSystem: FileSystem,
    path: string,
    partial: { readonly path: string; readonly file: OpenFile },
  ) {
    this.#fileSystem = fileSystem;
    this.#path = path;
    this.#partialPath = partial.path;
    this.#file = partial.file;
  }

  /** @throws StorageError if the file cannot be created */
  static async create(fileSystem: FileSystem, path: string): Promise<BackupWriter> {
    const partial = `${path}.${systemRandom.uniqueId()}.partial`;
    try {
      const file = await fileSystem.openForWriting(partial);
      return new BackupWriter(fileSystem, path, { path: partial, file });
    } catch (error) {
      throw storageFailure('write the backup', path, error);
    }
  }

  /** The number of bytes written so far. */
  get sizeBytes(): number {
    return this.#position;
  }

  async writeHeader(header: BackupHeader): Promise<void> {
    this.#coveredIndex = header.snapshot?.meta.lastLogId.index ?? 0;
    this.#lastIndex = this.#coveredIndex;
    await this.#write([BACKUP_MAGIC]);
    await this.#writeFrame({ type: 'header', header });
  }

  /** Entries must be consecutive. `bytes` is buffered without a copy, and must not be modified afterwards. */
  async writeRecord(entry: Entry, bytes: Uint8Array): Promise<void> {
    if (this.#recordsBytes > 0 && this.#recordsBytes + bytes.byteLength > ENTRIES_BYTES) {
      await this.#flush();
    }
    if (this.#records.length === 0) {
      this.#firstIndex = this.#lastIndex + 1;
    }
    this.#lastIndex = lastIndexOf(entry);
    this.#records.push(bytes);
    this.#recordsBytes += bytes.byteLength;
  }

  async writeChunk(bytes: Uint8Array): Promise<void> {
    await this.#flush();
    await this.#writeFrame({ type: 'chunk', offset: this.#snapshotBytes, bytes });
    this.#snapshotBytes += bytes.byteLength;
  }

  /** Writes the end frame, syncs the file and gives it its final name. */
  async publish(): Promise<void> {
    await this.#flush();
    const entryCount = this.#lastIndex - this.#coveredIndex;
    const end = { entryCount, snapshotBytes: this.#snapshotBytes, checksum: this.#checksum };
    await this.#writeFrame({ type: 'end', end });
    try {
      await this.#file.sync();
      await this.#file.close();
      await this.#fileSystem.rename(this.#partialPath, this.#path);
      await this.#fileSystem.syncDirectory(dirname(this.#path));
    } catch (error) {
      throw storageFailure('write the backup', this.#path, error);
    }
  }

  /** Removes the temporary file. Does nothing after `publish`. */
  async discard(): Promise<void> {
    await this.#file.close().catch(() => undefined);
    await this.#fileSystem.remove(this.#partialPath).catch(() => undefined);
  }

  async #flush(): Promise<void> {
    const records = this.#records;
    if (records.length === 0) {
      return;
    }
    this.#records = [];
    this.#recordsBytes = 0;
    const bytes = Buffer.concat(records);
    await this.#writeFrame({ type: 'entries', firstIndex: this.#firstIndex, count: records.length, bytes });
  }

  async #writeFrame(frame: BackupFrame): Promise<void> {
    const parts = encodeFrame(frame);
    const length = Buffer.alloc(4);
    length.writeUInt32LE(parts.reduce((sum, part) => sum + part.byteLength, 0));
    await this.#write([length, ...parts]);
  }

  async #write(parts: readonly Uint8Array[]): Promise<void> {
    try {
      for (const part of parts) {
        await this.#file.write(this.#position, part);
        this.#position += part.byteLength;
        this.#checksum = crcOf([part], this.#checksum);
      }
    } catch (error) {
      throw storageFailure('write the backup', this.#path, error);
    }
  }
}

/** @throws StorageError if the path exists */
export async function checkDoesNotExist(fileSystem: FileSystem, path: string): Promise<void> {
  try {
    await (await fileSystem.openForReading(path)).close();
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') {
      return;
    }
    throw storageFailure('check for an existing backup', path, error);
  }
  throw new StorageError(`${path} already exists: remove it, or choose another file name`);
}
