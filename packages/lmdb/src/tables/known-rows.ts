/**
 * The rows that one transaction has looked up or written. They let it return the same object twice, and find old copies.
 *
 * Their memory is bounded: they are kept in two generations, and a full one drops the one before it. In a command, that
 * decides results, so the limit comes from the log, and the sizes follow the frozen rule of `change-budget.ts`.
 */

import type { RowKey } from '../rows/state-key.ts';
import type { AnyRow } from './keys.ts';
import type { Copies } from './old-copies.ts';

/** What remembering a row takes, besides its key and its content. */
const KNOWN_BYTES = 256;

export interface Known extends Copies {
  readonly at: RowKey;
  row: AnyRow | undefined;
  /** The result of `sizeOf` for the row. */
  size: number;
  /** The number of lookups that have returned the row since its last write. */
  copyCount: number;
  /** True while `row` is the result of decoding, and not an object of the application. */
  isDecoded: boolean;
}

export class KnownRows {
  /** The rows whose `update` is running. They are never dropped. */
  readonly updating: Known[] = [];
  readonly #bytesMax: number;
  #newer: Map<RowKey, Known> | null = null;
  #older: Map<RowKey, Known> | null = null;
  #newerBytes = 0;

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax;
  }

  /** True if a row that this transaction has written may no longer be known. */
  get mayHaveDropped(): boolean {
    return this.#older !== null;
  }

  /** Like `use`, but does not keep the row for longer. */
  peek(at: RowKey): Known | undefined {
    return this.#newer?.get(at) ?? this.#older?.get(at);
  }

  use(at: RowKey): Known | undefined {
    const known = this.#newer?.get(at);
    const old = known === undefined ? this.#older?.get(at) : undefined;
    return old === undefined ? known : this.add(old);
  }

  add(known: Known): Known {
    if (this.#newerBytes > this.#bytesMax) {
      this.#older = this.#newer;
      this.#newer = new Map(this.updating.map((each) => [each.at, each]));
      this.#newerBytes = 0;
    }
    this.#newer ??= new Map();
    this.#newer.set(known.at, known);
    this.#newerBytes += KNOWN_BYTES + known.at.length + known.size;
    return known;
  }

  /** Notes the size of a row that has been written. */
  resize(known: Known, size: number): void {
    this.#newerBytes += Math.max(0, size - known.size);
    known.size = size;
  }
}
