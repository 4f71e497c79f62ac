/**
 * The idempotency keys of cluster version 8. A key is one row, and nothing else refers to it. Keys are random, so each
 * further row, as in an index by age, would change another page when the key is stored, and another when it is dropped.
 *
 * Keys are numbered in the order in which they are stored. A key is *dead* once it has expired, or once `maxKeys` newer ones
 * exist. A *sweep* passes through the table in key order, a little with each new key or when the leader asks for it, and removes
 * the dead rows, which so share their pages. No memory depends on the number of keys, and a start reads none of them.
 *
 * The rows are a stored format: see docs/internals/formats.md.
 */

import type { KeyStore, StoredKey } from 'zlayer-consensus/extension';
import { allRowsOf, type EncodedRows } from '../rows/encoded-rows.ts';
import { KEYS_PREFIX, type RowKey, rowKey, tablePrefix } from '../rows/state-key.ts';

const SWEEP_PREFIX = tablePrefix('zlayer/key-sweep');
const COUNTS_KEY = rowKey(SWEEP_PREFIX, 'counts');
const POSITION_KEY = rowKey(SWEEP_PREFIX, 'position');

/**
 * After every `everyKeys` new keys, the sweep examines `rows` rows. At twice the rate of new keys, a pass ends before
 * the table has gained as many rows as it had. Both numbers decide the results of entries.
 */
const SWEEP = Object.freeze({ everyKeys: 128, rows: 256 });

/** A new key drops at most this many by `maxKeys`, so that a few requests with a mistaken limit lose few keys. */
const DROPPED_KEYS_MAX = 4;

/** The names are short, because each key stores them. The checksum of the state skips a property named `$packed`. */
interface KeyValue {
  /** The number of the key. */
  readonly n: number;
  /** Its `expiresMs` and `fingerprint`. */
  readonly e: number;
  readonly f: string;
  readonly $packed: string;
}

interface Counts {
  /** The number of the next new key, and the lowest number that `maxKeys` has not dropped. */
  readonly next: number;
  readonly first: number;
  readonly rows: number;
  /** No row expires before `from` or after `to`. */
  readonly from: number;
  readonly to: number;
  /** The earliest expiry of the rows that the current pass has kept, or that were added during it. It is the next `from`. */
  readonly passed: number;
}

const NEVER_MS = Number.MAX_SAFE_INTEGER;
const NO_KEYS: Counts = Object.freeze({ next: 0, first: 0, rows: 0, from: NEVER_MS, to: 0, passed: NEVER_MS });

/** The sweep does not decode the outcome of a row that is larger than this. */
const DECODED_BYTES_MAX = 512;

/** The encoded name of the last field of a `KeyValue`, and an encoded empty string. */
const OUTCOME_NAME = Buffer.from('\xa7$packed', 'latin1');
const EMPTY_STRING = Uint8Array.of(0xa0);

export class SweptKeys implements KeyStore {
  readonly #rows: EncodedRows;
  /** A request finds its key, and then adds it. */
  #last: { readonly key: string; readonly at: RowKey } | null = null;

  constructor(rows: EncodedRows) {
    this.#rows = rows;
  }

  get size(): number {
    const { next, first, rows } = this.#counts();
    return Math.min(rows, next - first);
  }

  get expiry(): KeyStore['expiry'] {
    const { rows, from, to } = this.#counts();
    return rows === 0 ? null : { firstMs: from, lastMs: to };
  }

  find(key: string): StoredKey | undefined {
    // Safe: only `add` writes these rows.
    const value = this.#rows.get(this.#positionOf(key)) as KeyValue | undefined;
    const isKept = value !== undefined && value.n >= this.#counts().first;
    return isKept ? { key, expiresMs: value.e, fingerprint: value.f, $packed: value.$packed } : undefined;
  }

  add({ key, expiresMs, fingerprint, $packed }: StoredKey, maxKeys: number, nowMs: number): void {
    const rows = this.#rows;
    const at = this.#positionOf(key);
    const before = this.#counts();
    const next = before.next + 1;
    const first = Math.max(before.first, Math.min(before.first + DROPPED_KEYS_MAX, next - Math.ceil(maxKeys)));
    const addedCount = Number(rows.bytes(at) === null);
    rows.put(at, { n: before.next, e: expiresMs, f: fingerprint, $packed } satisfies KeyValue);
    const counts: Counts = {
      next,
      first,
      rows: before.rows + addedCount,
      from: Math.min(before.from, expiresMs),
      to: Math.max(before.to, expiresMs),
      passed: Math.min(before.passed, expiresMs),
    };
    rows.putShared(COUNTS_KEY, next % SWEEP.everyKeys === 0 ? this.#step(counts, nowMs) : counts);
  }

  sweep(nowMs: number): void {
    const counts = this.#counts();
    if (counts.rows > 0 && counts.from <= nowMs) {
      this.#rows.putShared(COUNTS_KEY, this.#step(counts, nowMs));
    }
  }

  #positionOf(key: string): RowKey {
    if (this.#last?.key !== key) {
      this.#last = { key, at: rowKey(KEYS_PREFIX, key) };
    }
    return this.#last.at;
  }

  #counts(): Counts {
    // Safe: only this class writes this row.
    return (this.#rows.shared(COUNTS_KEY) as Counts | undefined) ?? NO_KEYS;
  }

  /** Examines the next rows, and returns the new counts. At the end of the table, the next step starts again. */
  #step(counts: Counts, nowMs: number): Counts {
    const rows = this.#rows;
    const table = allRowsOf(KEYS_PREFIX);
    // Safe: only this method writes the row.
    const position = rows.get(POSITION_KEY) as Uint8Array | undefined;
    const from: RowKey = position === undefined ? table.from : table.from + Buffer.from(position).toString('latin1');
    let examinedCount = 0;
    let removedCount = 0;
    let { passed } = counts;
    let nextAt = table.from;
    for (const [at, bytes] of rows.range({ ...table, from }, SWEEP.rows + 1)) {
      if (examinedCount === SWEEP.rows) {
        nextAt = at;
        break;
      }
      examinedCount += 1;
      // Safe: only `add` writes these rows.
      const { n: number, e: expiresMs } = rows.decode(withoutLargeOutcome(bytes)) as KeyValue;
      if (number < counts.first || expiresMs <= nowMs) {
        rows.remove(at);
        removedCount += 1;
      } else {
        passed = Math.min(passed, expiresMs);
      }
    }
    rows.put(POSITION_KEY, new Uint8Array(Buffer.from(nextAt.slice(table.from.length), 'latin1')));
    const hasEnded = nextAt === table.from;
    const bounds = hasEnded ? { from: passed, passed: NEVER_MS } : { passed };
    return { ...counts, rows: counts.rows - removedCount, ...bounds };
  }
}

/** A step cannot end after a number of bytes instead, because the size of an outcome may differ between nodes. */
function withoutLargeOutcome(bytes: Uint8Array): Uint8Array {
  if (bytes.byteLength <= DECODED_BYTES_MAX) {
    return bytes;
  }
  const nameAt = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength).indexOf(OUTCOME_NAME);
  return Buffer.concat([bytes.subarray(0, nameAt + OUTCOME_NAME.length), EMPTY_STRING]);
}
