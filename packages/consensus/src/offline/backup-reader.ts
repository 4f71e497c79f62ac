/** Reads a backup file sequentially, and validates everything in it. */

import { resolve } from 'node:path';
import { CorruptionError, StorageError } from '../base/errors.ts';
import { checkOptions, required, STRING } from '../base/validation.ts';
import type { MakeError } from '../codec/bytes.ts';
import { hex } from '../codec/checksummed-bytes.ts';
import { crcOf } from '../codec/crc.ts';
import { decodeEntries } from '../codec/record.ts';
import { canFollow, type Entry, lastIndexOf, lastLogIdOf } from '../core/entry.ts';
import { type LogId, NO_LOG_ID } from '../core/ids.ts';
import { NO_MEMBERSHIP, type StoredMembership } from '../core/membership/membership.ts';
import type { FileSystem, OpenFile } from '../ports/file-system.ts';
import { storageFailure } from '../system/file-io.ts';
import { systemFileSystem } from '../system/system-file-system.ts';
import { BACKUP_MAGIC, type BackupFrame, type BackupHeader, decodeFrame, FRAME_BYTES_MAX } from './backup-format.ts';
import { OFFLINE_OPTIONS, type OfflineOptions, ProgressTracker } from './progress.ts';

export type BackupPart =
  | { readonly type: 'entries'; readonly entries: readonly Entry[] }
  | { readonly type: 'chunk'; readonly bytes: Uint8Array };

const LENGTH_BYTES = 4;

/** An open backup file. Its contents can be read once. */
export class BackupReader {
  readonly header: BackupHeader;
  readonly sizeBytes: number;
  readonly #path: string;
  readonly #file: OpenFile;
  #position: number;
  #checksum: number;

  private constructor(path: string, file: OpenFile, found: Pick<BackupReader, 'header' | 'sizeBytes'> & Cursor) {
    this.#path = path;
    this.#file = file;
    this.header = found.header;
    this.sizeBytes = found.sizeBytes;
    this.#position = found.position;
    this.#checksum = found.checksum;
  }

  /**
   * @throws StorageError if the file cannot be read, or is not a backup
   * @throws CorruptionError if its header is corrupt
   */
  static async open(fileSystem: FileSystem, path: string): Promise<BackupReader> {
    let file: OpenFile | null = null;
    try {
      file = await fileSystem.openForReading(path);
      return await BackupReader.#begin(path, file, await file.sizeBytes());
    } catch (error) {
      await file?.close();
      throw storageFailure('read the backup', path, error);
    }
  }

  static async #begin(path: string, file: OpenFile, sizeBytes: number): Promise<BackupReader> {
    const magic = await file.read(0, BACKUP_MAGIC.byteLength);
    if (Buffer.compare(magic, BACKUP_MAGIC) !== 0) {
      throw new StorageError(`${path} is not a zlayer-consensus backup`);
    }
    const found = { sizeBytes, position: magic.byteLength, checksum: crcOf([magic]) };
    const { frame, bytes } = await readFrame(file, found, corruptionAt(path, found.position));
    if (frame.type !== 'header') {
      throw corruptionAt(path, found.position)(`the first frame is '${frame.type}', not the header`);
    }
    const position = found.position + LENGTH_BYTES + bytes.byteLength;
    return new BackupReader(path, file, {
      header: frame.header,
      sizeBytes,
      position,
      checksum: extendChecksum(found, bytes),
    });
  }

  /**
   * Yields the entries and then the chunks of the snapshot. The generator completes only if the backup is complete.
   * @throws CorruptionError if anything is corrupt or missing
   */
  async *parts(progress: ProgressTracker): AsyncGenerator<BackupPart, void> {
    progress.begin('backup', this.sizeBytes, 'bytes');
    const validator = new PartValidator(this.header);
    for (;;) {
      const position = this.#position;
      const corrupt = corruptionAt(this.#path, position);
      const { frame, bytes } = await readFrame(this.#file, { position, sizeBytes: this.sizeBytes }, corrupt);
      if (frame.type === 'end') {
        validator.end(frame.end, this.#checksum, corrupt);
        const left = this.sizeBytes - position - LENGTH_BYTES - bytes.byteLength;
        if (left !== 0) {
          throw corrupt(`${left} unexpected bytes after the end frame`);
        }
        progress.end();
        return;
      }
      yield validator.validate(frame, corrupt);
      this.#checksum = extendChecksum({ checksum: this.#checksum }, bytes);
      this.#position += LENGTH_BYTES + bytes.byteLength;
      await progress.advance(bytes.byteLength, bytes.byteLength);
    }
  }

  async close(): Promise<void> {
    await this.#file.close();
  }
}

interface Cursor {
  readonly position: number;
  readonly checksum: number;
}

/** Checks that the frames are in order and match the header. */
class PartValidator {
  readonly #header: BackupHeader;
  #last: LogId;
  #entryCount = 0;
  #snapshotBytes = 0;
  #snapshotCrc = 0;

  constructor(header: BackupHeader) {
    this.#header = header;
    this.#last = header.snapshot?.meta.lastLogId ?? NO_LOG_ID;
  }

  validate(frame: BackupFrame, corrupt: MakeError): BackupPart {
    if (frame.type === 'entries') {
      return { type: 'entries', entries: this.#validateEntries(frame, corrupt) };
    }
    if (frame.type !== 'chunk') {
      throw corrupt(`unexpected '${frame.type}' frame`);
    }
    if (frame.offset !== this.#snapshotBytes) {
      throw corrupt(`snapshot chunk at offset ${frame.offset}, expected offset ${this.#snapshotBytes}`);
    }
    this.#snapshotBytes += frame.bytes.byteLength;
    this.#snapshotCrc = crcOf([frame.bytes], this.#snapshotCrc);
    return { type: 'chunk', bytes: frame.bytes };
  }

  end(end: Extract<BackupFrame, { type: 'end' }>['end'], checksum: number, corrupt: MakeError): void {
    if (end.checksum !== checksum) {
      throw corrupt(`the checksum of the file is ${hex(checksum)} instead of ${hex(end.checksum)}`);
    }
    const { entryCount, snapshot, lastLogId } = this.#header;
    const isComplete =
      this.#entryCount === entryCount &&
      end.entryCount === entryCount &&
      end.snapshotBytes === this.#snapshotBytes &&
      this.#snapshotBytes === (snapshot?.sizeBytes ?? 0) &&
      this.#snapshotCrc === (snapshot?.checksum ?? 0);
    if (!isComplete) {
      throw corrupt('the contents do not match the header');
    }
    const { term, index } = this.#last;
    if (term !== lastLogId.term || index !== lastLogId.index) {
      throw corrupt(`it ends with ${term}:${index} instead of ${lastLogId.term}:${lastLogId.index}`);
    }
  }

  #validateEntries(
    { firstIndex, count, bytes }: Extract<BackupFrame, { type: 'entries' }>,
    corrupt: MakeError,
  ): readonly Entry[] {
    if (this.#snapshotBytes > 0) {
      throw corrupt('entries follow a snapshot chunk');
    }
    const entries = decodeEntries(bytes, count, corrupt);
    if (firstIndex !== this.#last.index + 1) {
      throw corrupt(`entry ${firstIndex} after entry ${this.#last.index}`);
    }
    for (const entry of entries) {
      const { logId } = entry;
      if (!canFollow(entry, this.#last, this.#entryCount === 0)) {
        throw corrupt(`entry ${logId.term}:${logId.index} after ${this.#last.term}:${this.#last.index}`);
      }
      this.#entryCount += lastIndexOf(entry) - this.#last.index;
      this.#last = lastLogIdOf(entry);
    }
    return entries;
  }
}

async function readFrame(
  file: OpenFile,
  { position, sizeBytes }: { readonly position: number; readonly sizeBytes: number },
  corrupt: MakeError,
): Promise<{ readonly frame: BackupFrame; readonly bytes: Uint8Array }> {
  const left = sizeBytes - position - LENGTH_BYTES;
  if (left < 0) {
    throw corrupt('the file is truncated');
  }
  const length = Buffer.from(await file.read(position, LENGTH_BYTES)).readUInt32LE();
  if (length > left || length > FRAME_BYTES_MAX) {
    throw corrupt(`invalid frame length ${length}, with ${left} bytes left in the file`);
  }
  const bytes = await file.read(position + LENGTH_BYTES, length);
  if (bytes.byteLength < length) {
    throw corrupt('the file is truncated');
  }
  return { frame: decodeFrame(bytes, corrupt), bytes };
}

function extendChecksum({ checksum }: Pick<Cursor, 'checksum'>, bytes: Uint8Array): number {
  const length = Buffer.alloc(LENGTH_BYTES);
  length.writeUInt32LE(bytes.byteLength);
  return crcOf([length, bytes], checksum);
}

function corruptionAt(path: string, position: number): MakeError {
  return (problem, cause) =>
    new CorruptionError(`${path} is corrupt at byte ${position}: ${problem}; use another backup`, cause);
}

/** The options of `inspectBackup`. */
export interface InspectBackupOptions extends OfflineOptions {
  readonly file: string;
}

/** The result of `inspectBackup`. */
export interface BackupContent {
  readonly file: string;
  readonly sizeBytes: number;
  readonly header: BackupHeader;
  /** The membership as of the last entry. */
  readonly membership: StoredMembership;
}

/**
 * Reads and checks every byte of a backup, and returns its description.
 * @throws CorruptionError if the backup is corrupt
 * @throws StorageError if the file cannot be read, or is not a backup
 */
export async function inspectBackup(options: InspectBackupOptions): Promise<BackupContent> {
  checkOptions('inspectBackup', options, { ...OFFLINE_OPTIONS, file: required(STRING) });
  const file = resolve(options.file);
  const reader = await BackupReader.open(systemFileSystem, file);
  try {
    const { header, sizeBytes } = reader;
    let membership = header.snapshot?.meta.membership ?? NO_MEMBERSHIP;
    for await (const part of reader.parts(new ProgressTracker(options))) {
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
