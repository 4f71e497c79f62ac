/**
 * A backup of groups is a directory with the snapshot of each group in a file, and a manifest that describes them: one
 * line of JSON per group, and a last line with the version and a checksum. The manifest is written last, so a directory
 * without it is an incomplete backup.
 */

import { join } from 'node:path';
import { CorruptionError, DEFAULT_CONFIG, StorageError } from 'zlayer-consensus';
import type { FileSystem, OpenFile } from 'zlayer-consensus/ports';
import { CopyMeter, crcOf, schema as is, isMissing, rejectNewerFormat } from 'zlayer-consensus/toolkit';
import type { GroupName } from '../catalogue/names.ts';
import { PART_BYTES, type SnapshotInfo, snapshotInfo, type WritePart } from './protocol.ts';

export interface ManifestEntry extends GroupName {
  /** The number that names the group's file: `<number>.snapshot`. */
  readonly number: number;
  /** Describes the contents of the file; `null` if the group could not be backed up. */
  readonly snapshot: SnapshotInfo | null;
}

const MANIFEST = 'manifest.jsonl';
/** Version 2 adds `SnapshotInfo.clusterVersion`. Version 1, which lacks that field, is still read. */
const FORMAT_VERSION = 2;
const NEWLINE = 0x0a;
/** The longest last line of a manifest. The whole file has no limit, because it grows with the number of groups. */
const LAST_LINE_BYTES_MAX = 4096;

const manifestEntry = is.object<ManifestEntry>({
  kind: is.string,
  key: is.string,
  number: is.counter,
  snapshot: is.nullable(snapshotInfo),
});

export type GroupFile = Pick<OpenFile, 'write' | 'truncate'>;

export class BackupFiles {
  readonly #fileSystem: FileSystem;
  readonly #directory: string;

  constructor(fileSystem: FileSystem, directory: string) {
    this.#fileSystem = fileSystem;
    this.#directory = directory;
  }

  /** @throws StorageError if the directory has any contents, or cannot be created */
  async create(): Promise<void> {
    await this.#fileSystem.makeDirectory(this.#directory);
    if ((await this.#fileSystem.list(this.#directory)).some((name) => name !== 'lost+found')) {
      throw new StorageError(`${this.#directory} is not empty: back up into an empty or new directory`);
    }
  }

  /**
   * Returns a meter, which counts the written bytes and stops the backup before the disk is full, since running groups
   * may have their logs on that disk. Use one meter for all groups, so that many small files are counted together.
   */
  createMeter(): CopyMeter {
    return new CopyMeter({
      reserveBytes: DEFAULT_CONFIG.minFreeDiskBytes,
      freeBytes: () => this.#fileSystem.freeBytes(this.#directory),
      toError: (problem) => new StorageError(`cannot write to ${this.#directory}: ${problem}`),
    });
  }

  /**
   * Lets `fill` write the file of a group. The file is removed if `fill` fails, or if `meter` finds too little free
   * space.
   */
  async writeSnapshot<T>(number: number, meter: CopyMeter, fill: (file: GroupFile) => Promise<T>): Promise<T> {
    return await this.#write(this.#pathOf(number), (file) =>
      fill({
        truncate: (sizeBytes) => file.truncate(sizeBytes),
        write: (position, bytes) => meter.add(bytes.byteLength).then(() => file.write(position, bytes)),
      }),
    );
  }

  /**
   * Yields a group's file in parts of `PART_BYTES`. The last part is shorter, which tells the receiver that the
   * snapshot is complete, so it is yielded only if the size and the checksum match.
   * @throws CorruptionError
   */
  async *readSnapshot(number: number, snapshot: SnapshotInfo): AsyncGenerator<WritePart, void> {
    const path = this.#pathOf(number);
    const file = await this.#open(path);
    try {
      let checksum = 0;
      for (let offset = 0; ; offset += PART_BYTES) {
        const bytes = await file.read(offset, PART_BYTES);
        checksum = crcOf([bytes], checksum);
        const isLast = bytes.byteLength < PART_BYTES;
        const matchesSnapshot = offset + bytes.byteLength === snapshot.sizeBytes && checksum === snapshot.checksum;
        if (isLast && !matchesSnapshot) {
          throw new CorruptionError(`${path} does not match its size and checksum; use another backup`);
        }
        yield { snapshot, offset, bytes };
        if (isLast) {
          return;
        }
      }
    } finally {
      await file.close();
    }
  }

  async writeManifest(entries: Iterable<ManifestEntry>): Promise<void> {
    const path = join(this.#directory, MANIFEST);
    const lines = [...entries].map(lineOf);
    lines.push(lineOf({ version: FORMAT_VERSION, checksum: crcOf(lines) }));
    await this.#write(`${path}.partial`, (file) => file.write(0, Buffer.concat(lines)));
    // Make the names of the groups' files durable first, so that a crash cannot leave a manifest without its files.
    await this.#fileSystem.syncDirectory(this.#directory);
    await this.#fileSystem.rename(`${path}.partial`, path);
    await this.#fileSystem.syncDirectory(this.#directory);
  }

  /** @throws CorruptionError if the manifest is corrupt, or the backup was not completed */
  async readManifest(): Promise<ManifestEntry[]> {
    const path = join(this.#directory, MANIFEST);
    // Listing the directory fails if it does not exist, so that a wrong path is not reported as a corrupt backup.
    await this.#fileSystem.list(this.#directory);
    const file = await this.#open(path);
    const bytes = await checkManifest(file, path)
      .then((entryBytes) => file.read(0, entryBytes))
      .finally(() => file.close());
    const lines: Uint8Array[] = [];
    let start = 0;
    while (start < bytes.byteLength) {
      const newline = bytes.indexOf(NEWLINE, start);
      const end = newline === -1 ? bytes.byteLength : newline + 1;
      lines.push(bytes.subarray(start, end));
      start = end;
    }
    return lines.map((line) => is.validate(manifestEntry, parseLine(line), path));
  }

  #pathOf(number: number): string {
    return join(this.#directory, `${number}.snapshot`);
  }

  #open(path: string): Promise<OpenFile> {
    return this.#fileSystem.openForReading(path).catch((error: unknown) => {
      throw isMissing(error) ? new CorruptionError(`the backup is incomplete: ${path} is missing`, error) : error;
    });
  }

  async #write<T>(path: string, fill: (file: OpenFile) => Promise<T>): Promise<T> {
    const file = await this.#fileSystem.openForWriting(path);
    try {
      const result = await fill(file);
      await file.sync();
      await file.close();
      return result;
    } catch (error) {
      // Remove the partial file. A failure of this cleanup must not hide the original error.
      await Promise.allSettled([file.close().then(() => this.#fileSystem.remove(path))]);
      throw error;
    }
  }
}

/**
 * Checks the version and the checksum of a manifest without holding it in memory. Returns its size without the last line.
 * @throws CorruptionError
 */
async function checkManifest(file: OpenFile, path: string): Promise<number> {
  const corrupt = (): Error => new CorruptionError(`${path} is corrupt or truncated; use another backup`);
  const sizeBytes = await file.sizeBytes();
  const tailStart = Math.max(0, sizeBytes - LAST_LINE_BYTES_MAX);
  const tail = await file.read(tailStart, sizeBytes - tailStart);
  const lastLineStart = tail.subarray(0, -1).lastIndexOf(NEWLINE) + 1;
  // `Object` turns `null` into `{}`, so a last line that is missing or not JSON fails the checks below.
  const { version, checksum } = Object(parseLine(tail.subarray(lastLineStart)));
  if (typeof version === 'number') {
    rejectNewerFormat(path, version, FORMAT_VERSION);
  }
  if (version !== 1 && version !== FORMAT_VERSION) {
    throw corrupt();
  }
  const entryBytes = tailStart + lastLineStart;
  let actual = 0;
  for (let offset = 0; offset < entryBytes; offset += PART_BYTES) {
    actual = crcOf([await file.read(offset, Math.min(PART_BYTES, entryBytes - offset))], actual);
  }
  if (actual !== checksum) {
    throw corrupt();
  }
  return entryBytes;
}

function lineOf(value: object): Uint8Array {
  return Buffer.from(`${JSON.stringify(value)}\n`);
}

/** Returns `null` unless the line is JSON. */
function parseLine(line: Uint8Array): unknown {
  try {
    return JSON.parse(new TextDecoder().decode(line));
  } catch {
    return null;
  }
}
