/** A sparse index of the log. Entries between two places are found by scanning. */
import type { ByteReader } from '../../codec/byte-reader.ts';
import type { ByteWriter } from '../../codec/byte-writer.ts';
import type { LogIndex } from '../../core/ids.ts';

/** Where the record of an entry begins. */
export interface Place {
  readonly index: LogIndex;
  /** The number of the segment. */
  readonly segment: number;
  /** In the file of the segment, bytes. */
  readonly offset: number;
}

/** Bytes from one place to the next: 10^7 entries of 300 bytes have 23,000 places. */
const SPACING_BYTES = 128 * 1024;

const SEGMENT_BYTES_MIN = 12;
const PLACE_BYTES = 12;

/**
 * The entries from one place up to the index of the next one follow each other in one segment. What comes after them
 * there, up to the next place, was truncated.
 */
export class LogPlaces {
  readonly #places: Place[];
  /** Does the next entry need a place, because it does not follow the last one in the file? */
  #isDue = true;

  constructor(places: readonly Place[] = []) {
    this.#places = [...places];
  }

  get all(): readonly Place[] {
    return this.#places;
  }

  /** Adds an entry. */
  add(index: LogIndex, segment: number, offset: number): void {
    const last = this.#places.at(-1);
    if (this.#isDue || last?.segment !== segment || offset - last.offset >= SPACING_BYTES) {
      this.#places.push({ index, segment, offset });
      this.#isDue = false;
    }
  }

  truncate(fromIndex: LogIndex): void {
    this.#places.length = this.#firstAfter(fromIndex - 1);
    this.#isDue = true;
  }

  /** Forgets what only leads to entries before `firstIndex`. */
  purge(firstIndex: LogIndex): void {
    this.#places.splice(0, this.positionOf(firstIndex));
  }

  /** The position in `all` of the place from which an entry is found. */
  positionOf(index: LogIndex): number {
    return Math.max(this.#firstAfter(index) - 1, 0);
  }

  #firstAfter(index: LogIndex): number {
    let [low, high] = [0, this.#places.length];
    while (low < high) {
      const middle = (low + high) >> 1;
      if ((this.#places[middle]?.index ?? 0) <= index) {
        low = middle + 1;
      } else {
        high = middle;
      }
    }
    return low;
  }
}

/** Segment by segment: number, how many places, and these. */
export function writePlaces(writer: ByteWriter, places: readonly Place[]): void {
  const bySegment = Map.groupBy(places, ({ segment }) => segment);
  writer.u32(bySegment.size);
  for (const [segment, own] of bySegment) {
    writer.counter(segment);
    writer.u32(own.length);
    for (const { index, offset } of own) {
      writer.counter(index);
      writer.u32(offset);
    }
  }
}

export function readPlaces(reader: ByteReader): readonly Place[] {
  const places: Place[] = [];
  for (let segments = reader.count(SEGMENT_BYTES_MIN); segments > 0; segments -= 1) {
    const segment = reader.counter();
    for (let own = reader.count(PLACE_BYTES); own > 0; own -= 1) {
      places.push({ segment, index: reader.counter(), offset: reader.u32() });
    }
  }
  return places;
}
