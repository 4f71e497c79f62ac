/** A disk with a volatile write cache. A power cut keeps an arbitrary subset of the unflushed sectors. */
import type { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';

const SECTOR_BYTES = 512;

type Sectors = Map<number, Uint8Array>;

/** Offsets and lengths must be multiples of 512 bytes. */
export class CachedDisk {
  #flushed: Sectors = new Map();
  readonly #cached: Sectors = new Map();
  /** The sectors that survived the power cut. The disk keeps working until `restart`, so that it can be unmounted. */
  #survivors: Sectors | null = null;

  read(offset: number, length: number): Uint8Array {
    const bytes = new Uint8Array(length);
    for (let at = 0; at < length; at += SECTOR_BYTES) {
      bytes.set(this.#cached.get(offset + at) ?? this.#flushed.get(offset + at) ?? [], at);
    }
    return bytes;
  }

  write(offset: number, bytes: Uint8Array): void {
    const copy = new Uint8Array(bytes);
    for (let at = 0; at < copy.byteLength; at += SECTOR_BYTES) {
      this.#cached.set(offset + at, copy.subarray(at, at + SECTOR_BYTES));
    }
  }

  flush(): void {
    for (const [offset, sector] of this.#cached) {
      this.#flushed.set(offset, sector);
    }
    this.#cached.clear();
  }

  /** Returns the number of lost sectors. Further calls have no effect until `restart`. */
  cutPower(random: SeededRandom): number {
    if (this.#survivors !== null) {
      return 0;
    }
    const keptPercent = random.pick([0, 50, 90]);
    const kept = [...this.#cached].filter(() => random.integer(1, 100) <= keptPercent);
    this.#survivors = new Map([...this.#flushed, ...kept]);
    return this.#cached.size - kept.length;
  }

  restart(): void {
    this.#flushed = this.#survivors ?? this.#flushed;
    this.#cached.clear();
    this.#survivors = null;
  }
}
