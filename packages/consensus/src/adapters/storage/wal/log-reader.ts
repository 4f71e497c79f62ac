/** Reads entries from the segments of an open log. */
import { join } from 'node:path';
import { CORRUPTION_HINT, CorruptionError } from '../../../base/errors.ts';
import type { FileSystem, OpenFile } from '../../../base/ports/file-system.ts';
import { decodeEntries, decodeRecord } from '../../../codec/record.ts';
import type { Entry } from '../../../core/entry.ts';
import type { LogIndex } from '../../../core/ids.ts';
import { FrameCursor, segmentName } from './log-format.ts';
import type { EntryPosition, LogPositions } from './log-image.ts';

/** The number of segment files that stay open between reads. */
const OPEN_FILES_MAX = 8;

/** The read size when the distance to the next indexed position is unknown. */
const CHUNK_BYTES: number = 128 * 1024;

const CHUNK_BYTES_MAX: number = 8 * CHUNK_BYTES;

interface Range {
  readonly fromIndex: LogIndex;
  readonly toIndex: LogIndex;
}

export class LogReader {
  readonly #fileSystem: FileSystem;
  readonly #directory: string;
  /** The open segment files, keyed by segment number, most recently used last. */
  readonly #files = new Map<number, Promise<OpenFile>>();
  /**
   * The segment number of each read in progress. The files of these segments stay open, even if more than
   * `OPEN_FILES_MAX` files are then open.
   */
  readonly #reading: number[] = [];

  constructor(fileSystem: FileSystem, directory: string) {
    this.#fileSystem = fileSystem;
    this.#directory = directory;
  }

  /**
   * Reads the entries that overlap `range`, which must be within the log. Returns as many entries as fit in `maxBytes`,
   * but at least one.
   * @throws CorruptionError if an entry is missing or corrupt
   */
  async read(positions: LogPositions, range: Range, maxBytes: number): Promise<readonly Entry[]> {
    const found = await this.#find(positions, range, new RecordCollector(range.fromIndex, maxBytes, false));
    try {
      return decodeEntries(found.joined(), found.count);
    } catch (cause) {
      // Read again and verify each record separately, so that the error names the file and the offset.
      await this.#find(positions, range, new RecordCollector(range.fromIndex, maxBytes, true));
      const problem = `entries from ${range.fromIndex} on were corrupt on the first read but intact on the second`;
      throw new CorruptionError(`${this.#directory}: ${problem}; ${CORRUPTION_HINT}`, cause);
    }
  }

  async #find(positions: LogPositions, range: Range, found: RecordCollector): Promise<RecordCollector> {
    let slot = positions.slotOf(range.fromIndex);
    while (!found.isFull && found.nextIndex < range.toIndex) {
      const [position, next] = positions.all.slice(slot, slot + 2);
      if (position === undefined) {
        throw new CorruptionError(`${this.#directory}: entry ${found.nextIndex} is missing; ${CORRUPTION_HINT}`);
      }
      const toIndex = Math.min(range.toIndex, next?.index ?? range.toIndex);
      const chunkBytes = next?.segment === position.segment ? next.offset - position.offset : CHUNK_BYTES;
      this.#reading.push(position.segment);
      try {
        await this.#readFrom(position, { toIndex, chunkBytes: Math.min(chunkBytes, CHUNK_BYTES_MAX) }, found);
      } finally {
        this.#reading.splice(this.#reading.indexOf(position.segment), 1);
        this.#closeExcessFiles();
      }
      slot += 1;
    }
    return found;
  }

  /** Closes the cached file of a segment, for example before the segment is removed. */
  async forget(number: number): Promise<void> {
    const file = this.#files.get(number);
    this.#files.delete(number);
    await file?.then(
      (opened) => opened.close(),
      // Ignore a failure to open the file. The read that tried to open it has already thrown that error.
      () => undefined,
    );
  }

  async close(): Promise<void> {
    await Promise.all([...this.#files.keys()].map((number) => this.forget(number)));
  }

  /** Collects the consecutive records from `position` up to, but excluding, `toIndex`. */
  async #readFrom(
    position: EntryPosition,
    { toIndex, chunkBytes }: { readonly toIndex: LogIndex; readonly chunkBytes: number },
    found: RecordCollector,
  ): Promise<void> {
    const path = join(this.#directory, segmentName(position.segment));
    const file = await this.#open(position.segment, path);
    let { offset, index } = position;
    let length = chunkBytes;
    while (index < toIndex && !found.isFull) {
      const from = offset;
      const corrupt = (problem: string): CorruptionError =>
        new CorruptionError(
          `${path}: entry ${index}, at or after byte ${from}, is corrupt: ${problem}; ${CORRUPTION_HINT}`,
        );
      const bytes = await file.read(offset, length);
      const cursor = new FrameCursor(bytes, 0, corrupt);
      while (index < toIndex && !found.isFull) {
        const hasFrame = cursor.next();
        if (!hasFrame) {
          break;
        }
        if (cursor.type !== 'entry') {
          continue;
        }
        const { logId, count } = cursor.extent();
        if (logId.index !== index) {
          throw corrupt(`found the record of entry ${logId.index} instead`);
        }
        if (found.wants(index, count)) {
          if (found.isChecked) {
            const where = `${path}: entry ${index}, at byte ${from + cursor.start}`;
            checkRecord(bytes.subarray(cursor.start, cursor.end), where);
          }
          found.add(index + count, bytes, cursor);
        }
        index += count;
      }
      const needsMore = index < toIndex && !found.isFull;
      const isEndOfFile = bytes.byteLength < length;
      if (needsMore && isEndOfFile) {
        throw corrupt('unexpected end of file');
      }
      // If more is needed, the cursor is at the frame that did not fit into this chunk.
      const consumedBytes = cursor.start;
      const incompleteFrameBytes = cursor.end - cursor.start;
      offset += consumedBytes;
      length = Math.max(CHUNK_BYTES, incompleteFrameBytes);
    }
  }

  #open(number: number, path: string): Promise<OpenFile> {
    const file = this.#files.get(number) ?? this.#fileSystem.openForReading(path);
    this.#files.delete(number);
    this.#files.set(number, file);
    // Remove a failed open from the cache, where it would make the segment unreadable until the next restart.
    file.catch(() => {
      if (this.#files.get(number) === file) {
        this.#files.delete(number);
      }
    });
    return file;
  }

  #closeExcessFiles(): void {
    for (const number of this.#files.keys()) {
      if (this.#files.size > OPEN_FILES_MAX && !this.#reading.includes(number)) {
        // The file was only read, so a failure to close it loses nothing. The next read or write reports a bad disk.
        this.forget(number).catch(() => undefined);
      }
    }
  }
}

function checkRecord(record: Uint8Array, where: string): void {
  try {
    decodeRecord(record, 0);
  } catch (cause) {
    throw new CorruptionError(`${where}, is corrupt; ${CORRUPTION_HINT}`, cause);
  }
}

/** Collects the requested records, up to a byte limit. */
class RecordCollector {
  nextIndex: LogIndex;
  count = 0;
  isFull = false;
  readonly isChecked: boolean;
  readonly #maxBytes: number;
  readonly #slices: Uint8Array[] = [];
  #bytes = 0;

  constructor(nextIndex: LogIndex, maxBytes: number, isChecked: boolean) {
    this.nextIndex = nextIndex;
    this.isChecked = isChecked;
    this.#maxBytes = maxBytes;
  }

  /**
   * True if the entry that occupies these indexes is the next to collect. Only the first collected entry may begin
   * before `nextIndex`.
   */
  wants(index: LogIndex, count: number): boolean {
    if (index === this.nextIndex) {
      return true;
    }
    const isFirst = this.count === 0;
    const containsNextIndex = index < this.nextIndex && this.nextIndex < index + count;
    return isFirst && containsNextIndex;
  }

  /** Adds the record of the next entry, which ends before `toIndex`, if it fits within the limit. */
  add(toIndex: LogIndex, bytes: Uint8Array, { start, end }: { readonly start: number; readonly end: number }): void {
    if (this.count > 0 && this.#bytes + end - start > this.#maxBytes) {
      this.isFull = true;
      return;
    }
    const last = this.#slices.at(-1);
    const isAdjacent = last?.buffer === bytes.buffer && last.byteOffset + last.byteLength === bytes.byteOffset + start;
    if (last !== undefined && isAdjacent) {
      this.#slices[this.#slices.length - 1] = new Uint8Array(
        last.buffer,
        last.byteOffset,
        last.byteLength + end - start,
      );
    } else {
      this.#slices.push(bytes.subarray(start, end));
    }
    this.#bytes += end - start;
    this.count += 1;
    this.nextIndex = toIndex;
  }

  /** The records as one buffer. A small slice of a large read is copied, so that it does not pin the read buffer. */
  joined(): Uint8Array {
    const [first] = this.#slices;
    const fillsHalfOfBuffer = first !== undefined && first.byteLength >= first.buffer.byteLength / 2;
    if (this.#slices.length === 1 && fillsHalfOfBuffer) {
      return first;
    }
    const joined = new Uint8Array(this.#bytes);
    let offset = 0;
    for (const slice of this.#slices) {
      joined.set(slice, offset);
      offset += slice.byteLength;
    }
    return joined;
  }
}
