/**
 * A map for millions of entries, in which no operation takes long. A `Map` rehashes all of its entries in one step when
 * it grows, which blocks the event loop for 70 ms at 500,000 entries. This class spreads its entries over several Maps
 * of limited size, called segments.
 */

/**
 * The maximum size of a segment. Rehashing this many entries takes about 20 ms. A lookup visits each segment, so
 * segments should not be much smaller.
 */
const SEGMENT_SIZE_MAX = 2 ** 17;

export class SegmentedMap<Key, Value> {
  readonly #segments: Map<Key, Value>[] = [];
  readonly #segmentSizeMax: number;

  constructor(segmentSizeMax: number = SEGMENT_SIZE_MAX) {
    this.#segmentSizeMax = segmentSizeMax;
  }

  get(key: Key): Value | undefined {
    return this.#segmentOf(key)?.get(key);
  }

  has(key: Key): boolean {
    return this.#segmentOf(key) !== undefined;
  }

  set(key: Key, value: Value): void {
    const segment = this.#segmentOf(key) ?? this.#segmentWithRoom();
    segment.set(key, value);
  }

  delete(key: Key): void {
    this.#segmentOf(key)?.delete(key);
  }

  /** Empties the segments instead of dropping them, so that an open iterator yields no removed entry. */
  clear(): void {
    for (const segment of this.#segments) {
      segment.clear();
    }
  }

  /**
   * Yields the entries. An entry that exists throughout the iteration is yielded exactly once. Entries that are added
   * meanwhile may be missing.
   */
  *entries(): Generator<readonly [Key, Value], undefined> {
    for (const segment of this.#segments) {
      yield* segment;
    }
  }

  #segmentOf(key: Key): Map<Key, Value> | undefined {
    return this.#segments.find((segment) => segment.has(key));
  }

  #segmentWithRoom(): Map<Key, Value> {
    let segment = this.#segments.find(({ size }) => size < this.#segmentSizeMax);
    if (segment === undefined) {
      segment = new Map();
      this.#segments.push(segment);
    }
    return segment;
  }
}
