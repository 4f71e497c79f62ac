/** Reads entries out of the segments of a log. */
import { join } from 'node:path';
import { CorruptionError } from '../../base/errors.ts';
import { decodeEntries, decodeRecord } from '../../codec/record.ts';
import type { Entry } from '../../core/entry.ts';
import type { LogIndex } from '../../core/ids.ts';
import type { FileSystem, OpenFile } from '../../ports/file-system.ts';
import { DAMAGE_CURE } from '../storage-failure.ts';
import { FrameCursor } from './frame-cursor.ts';
import type { LogPlaces, Place } from './log-positions.ts';
import { segmentName } from './segment-names.ts';

/** Kept open for the next read. */
const OPEN_FILES_MAX = 8;

/** Read at once when it isn't known how much there is up to the next place. */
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
  async read(places: LogPlaces, range: Range, maxBytes: number): Promise<readonly Entry[]> {
    const found = await this.#find(places, range, new FoundRecords(range.fromIndex, maxBytes, false));
    try {
      return decodeEntries(found.joined(), found.count);
    } catch (cause) {
      // Once more, and this time each record is checked where it lies.
      await this.#find(places, range, new FoundRecords(range.fromIndex, maxBytes, true));
      const problem = `entries from ${range.fromIndex} on were read wrongly, and rightly the second time`;
      throw new CorruptionError(`${this.#directory}: ${problem}; ${DAMAGE_CURE}`, cause);
    }
  }

  async #find(places: LogPlaces, range: Range, found: FoundRecords): Promise<FoundRecords> {
    let position = places.positionOf(range.fromIndex);
    while (!found.isFull && found.nextIndex < range.toIndex) {
      const [place, next] = places.all.slice(position, position + 2);
      if (place === undefined) {
        throw new CorruptionError(`${this.#directory}: there is no entry ${found.nextIndex}; ${DAMAGE_CURE}`);
      }
      const toIndex = Math.min(range.toIndex, next?.index ?? range.toIndex);
      const chunkBytes = next?.segment === place.segment ? next.offset - place.offset : CHUNK_BYTES;
      await this.#readFrom(place, { toIndex, chunkBytes: Math.min(chunkBytes, CHUNK_BYTES_MAX) }, found);
      position += 1;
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

  /** The records that follow each other from `place` on, before `toIndex`. */
  async #readFrom(
    place: Place,
    { toIndex, chunkBytes }: { readonly toIndex: LogIndex; readonly chunkBytes: number },
    found: FoundRecords,
  ): Promise<void> {
    const path = join(this.#directory, segmentName(place.segment));
    const file = await this.#open(place.segment, path);
    let [{ offset, index }, length] = [place, chunkBytes];
    while (index < toIndex && !found.isFull) {
      const from = offset;
      const damage = (problem: string): CorruptionError =>
        new CorruptionError(
          `${path}: entry ${index}, at or after byte ${from}, is damaged: ${problem}; ${DAMAGE_CURE}`,
        );
      const bytes = await file.read(offset, length);
      const cursor = new FrameCursor(bytes, 0, damage);
      while (index < toIndex && !found.isFull && cursor.next()) {
        if (cursor.type !== 'entry') {
          continue;
        }
        const { index: foundIndex } = cursor.logId();
        if (foundIndex !== index) {
          throw damage(`the record there says it is entry ${foundIndex}`);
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
        throw damage('the file ends there');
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
    throw new CorruptionError(`${where}, is damaged; ${DAMAGE_CURE}`, cause);
  }
}

/** The records that were asked for, as far as they fit. */
class FoundRecords {
  nextIndex: LogIndex;
  count = 0;
  isFull = false;
  readonly isChecked: boolean;
  readonly #maxBytes: number;
  readonly #pieces: Uint8Array[] = [];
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
    const last = this.#pieces.at(-1);
    const isBehind = last?.buffer === bytes.buffer && last.byteOffset + last.byteLength === bytes.byteOffset + start;
    if (last !== undefined && isBehind) {
      this.#pieces[this.#pieces.length - 1] = new Uint8Array(
        last.buffer,
        last.byteOffset,
        last.byteLength + end - start,
      );
    } else {
      this.#pieces.push(bytes.subarray(start, end));
    }
    this.#bytes += end - start;
    this.count += 1;
    this.nextIndex += 1;
  }

  /** A small piece of a large read is copied, since it may live long and would pin the whole buffer. */
  joined(): Uint8Array {
    const [first] = this.#pieces;
    if (this.#pieces.length === 1 && first !== undefined && 2 * first.byteLength >= first.buffer.byteLength) {
      return first;
    }
    const joined = new Uint8Array(this.#bytes);
    let offset = 0;
    for (const piece of this.#pieces) {
      joined.set(piece, offset);
      offset += piece.byteLength;
    }
    return joined;
  }
}
