/** Reads entries out of the segments of a log. */
import { join } from 'node:path';
import { CorruptionError } from '../../base/errors.ts';
import { decodeEntries, decodeRecord } from '../../codec/record.ts';
import type { Entry } from '../../core/entry.ts';
import type { LogIndex } from '../../core/ids.ts';
import type { FileSystem, OpenFile } from '../../ports/file-system.ts';
import { CORRUPTION_HINT } from '../file-io.ts';
import { FrameCursor, segmentName } from './log-format.ts';
import type { EntryPosition, LogPositions } from './log-image.ts';

/** Kept open for the next read. */
const OPEN_FILES_MAX = 8;

/** Read at once when it isn't known how much there is up to the next position. */
const CHUNK_BYTES: number = 128 * 1024;

const CHUNK_BYTES_MAX: number = 8 * CHUNK_BYTES;

interface Range {
  readonly fromIndex: LogIndex;
  readonly toIndex: LogIndex;
}

export class LogReader {
  readonly #fileSystem: FileSystem;
  readonly #directory: string;
  /** Keyed by segment number, most recently used last. */
  readonly #files = new Map<number, Promise<OpenFile>>();

  constructor(fileSystem: FileSystem, directory: string) {
    this.#fileSystem = fileSystem;
    this.#directory = directory;
  }

  /**
   * A prefix of the range, all of which is in the log: at least one entry, more only up to `maxBytes` of records.
   * @throws CorruptionError when an entry is missing or damaged
   */
  async read(positions: LogPositions, range: Range, maxBytes: number): Promise<readonly Entry[]> {
    const found = await this.#find(positions, range, new RecordCollector(range.fromIndex, maxBytes, false));
    try {
      return decodeEntries(found.joined(), found.count);
    } catch (cause) {
      // Once more, and this time each record is checked where it lies.
      await this.#find(positions, range, new RecordCollector(range.fromIndex, maxBytes, true));
      const problem = `entries from ${range.fromIndex} on were read wrongly, and rightly the second time`;
      throw new CorruptionError(`${this.#directory}: ${problem}; ${CORRUPTION_HINT}`, cause);
    }
  }

  async #find(positions: LogPositions, range: Range, found: RecordCollector): Promise<RecordCollector> {
    let slot = positions.slotOf(range.fromIndex);
    while (!found.isFull && found.nextIndex < range.toIndex) {
      const [position, next] = positions.all.slice(slot, slot + 2);
      if (position === undefined) {
        throw new CorruptionError(`${this.#directory}: there is no entry ${found.nextIndex}; ${CORRUPTION_HINT}`);
      }
      const toIndex = Math.min(range.toIndex, next?.index ?? range.toIndex);
      const chunkBytes = next?.segment === position.segment ? next.offset - position.offset : CHUNK_BYTES;
      await this.#readFrom(position, { toIndex, chunkBytes: Math.min(chunkBytes, CHUNK_BYTES_MAX) }, found);
      slot += 1;
    }
    return found;
  }

  /** The segment will be removed. */
  async forget(number: number): Promise<void> {
    const file = this.#files.get(number);
    this.#files.delete(number);
    await file?.then(
      (opened) => opened.close(),
      () => undefined,
    );
  }

  async close(): Promise<void> {
    await Promise.all([...this.#files.keys()].map((number) => this.forget(number)));
  }

  /** The records that follow each other from `position` on, before `toIndex`. */
  async #readFrom(
    position: EntryPosition,
    { toIndex, chunkBytes }: { readonly toIndex: LogIndex; readonly chunkBytes: number },
    found: RecordCollector,
  ): Promise<void> {
    const path = join(this.#directory, segmentName(position.segment));
    const file = await this.#open(position.segment, path);
    let [{ offset, index }, length] = [position, chunkBytes];
    while (index < toIndex && !found.isFull) {
      const from = offset;
      const corrupt = (problem: string): CorruptionError =>
        new CorruptionError(
          `${path}: entry ${index}, at or after byte ${from}, is damaged: ${problem}; ${CORRUPTION_HINT}`,
        );
      const bytes = await file.read(offset, length);
      const cursor = new FrameCursor(bytes, 0, corrupt);
      while (index < toIndex && !found.isFull && cursor.next()) {
        if (cursor.type !== 'entry') {
          continue;
        }
        const { index: foundIndex } = cursor.logId();
        if (foundIndex !== index) {
          throw corrupt(`the record there says it is entry ${foundIndex}`);
        }
        if (found.isChecked && index === found.nextIndex) {
          checkRecord(
            bytes.subarray(cursor.start, cursor.end),
            `${path}: entry ${index}, at byte ${from + cursor.start}`,
          );
        }
        found.add(index, bytes, cursor);
        index += 1;
      }
      if (index < toIndex && !found.isFull && bytes.byteLength < length) {
        throw corrupt('the file ends there');
      }
      offset += cursor.start;
      length = Math.max(CHUNK_BYTES, cursor.end - cursor.start);
    }
  }

  #open(number: number, path: string): Promise<OpenFile> {
    const file = this.#files.get(number) ?? this.#fileSystem.openForReading(path);
    this.#files.delete(number);
    this.#files.set(number, file);
    // The caller gets the error. A cached failure would make the segment unreadable until the next restart.
    file.catch(() => this.#files.get(number) === file && this.#files.delete(number));
    const [oldest] = this.#files.keys();
    if (this.#files.size > OPEN_FILES_MAX && oldest !== undefined) {
      this.forget(oldest).catch(() => undefined);
    }
    return file;
  }
}

function checkRecord(record: Uint8Array, where: string): void {
  try {
    decodeRecord(record, 0);
  } catch (cause) {
    throw new CorruptionError(`${where}, is damaged; ${CORRUPTION_HINT}`, cause);
  }
}

/** The records that were asked for, as far as they fit. */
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

  /** Takes the record if it is the next one and fits. */
  add(index: LogIndex, bytes: Uint8Array, { start, end }: { readonly start: number; readonly end: number }): void {
    if (index !== this.nextIndex) {
      return;
    }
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
    this.nextIndex += 1;
  }

  /** A small slice of a large read is copied, since it may live long and would pin the whole buffer. */
  joined(): Uint8Array {
    const [first] = this.#slices;
    if (this.#slices.length === 1 && first !== undefined && 2 * first.byteLength >= first.buffer.byteLength) {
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
