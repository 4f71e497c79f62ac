/**
 * The state at every revision that is kept.
 *
 * | table | key | value |
 * |---|---|---|
 * | `keys` | key | what it holds now |
 * | `replaced` | revision, key | what the key held until that revision changed it |
 * | `past` | key, revision | 0: that revision deleted the key, or replaced one of every `INDEXED_VERSIONS` versions |
 * | `changes` | revision, place within it | the key that was changed |
 * | `leases` | id | see `LeaseRow` |
 * | `leased` | id of a lease, key | 0: the key ends with the lease |
 * | `counters` | `LAYOUT` | see `Counters` |
 *
 * A key is changed at most once by a revision, and each row names the revision that replaced the one before it. To find
 * what a key held at revision 5, begin with the first revision after that in `past`, or else in `keys`, and go back from
 * there. All versions by key would be simpler, but each put would then write a page of its own to the disk.
 */
import { CompactedError, CoordinationError } from '../errors.ts';
import type { KeyText, Row, Span } from './rows.ts';
import { isSingleKey } from './rows.ts';
import type { ReadTable, ReadTables, TableRange } from './tables.ts';

/** Of the last change, of the last compaction, how far what that gave up is removed, and the last period of a lease. */
export type Counters = readonly [revision: number, compactRevision: number, sweptRevision: number, period: number];

/** A new state has revision 1, the first change makes 2. */
const FIRST_COUNTERS: Counters = [1, -1, -1, 0];

/** Names the way in which the tables are used. */
export const LAYOUT = '2';

export type LeaseRow = readonly [ttlMs: number, period: number];

export interface LeaseState {
  readonly lease: bigint;
  readonly ttlMs: number;
  /** See `RevokeRequest`. */
  readonly period: number;
}

export type PastKey = readonly [key: KeyText, revision: number];
export type ReplacedKey = readonly [revision: number, key: KeyText];
export type ChangeKey = readonly [revision: number, place: number];

/** What a revision did to a key: `after` is `undefined` when it deleted the key, `before` when it created it. */
export interface KeyChange {
  readonly key: KeyText;
  readonly before: Row | undefined;
  readonly after: Row | undefined;
}

export class StateReader {
  protected counters: Counters;
  readonly #keys: ReadTable<KeyText, Row>;
  readonly #past: ReadTable<PastKey, 0>;
  readonly #replaced: ReadTable<ReplacedKey, Row>;
  readonly #changes: ReadTable<ChangeKey, KeyText>;
  readonly #leases: ReadTable<string, LeaseRow>;
  readonly #leased: ReadTable<readonly [lease: string, key: KeyText], 0>;

  constructor(tables: ReadTables) {
    this.counters = tables.table<string, Counters>('counters').get(LAYOUT) ?? FIRST_COUNTERS;
    this.#keys = tables.table('keys');
    this.#past = tables.table('past');
    this.#replaced = tables.table('replaced');
    this.#changes = tables.table('changes');
    this.#leases = tables.table('leases');
    this.#leased = tables.table('leased');
  }

  get revision(): number {
    return this.counters[0];
  }

  /** The oldest revision that can be read; less than 1 before the first compaction. */
  get compactRevision(): number {
    return this.counters[1];
  }

  /** @throws CoordinationError `FUTURE_REVISION` or `COMPACTED` */
  checkRevision(revision: number): void {
    if (revision > this.revision) {
      throw new CoordinationError(
        'FUTURE_REVISION',
        `revision ${revision} is not there yet, the newest is ${this.revision}`,
      );
    }
    if (revision < this.compactRevision) {
      throw new CompactedError(revision, this.compactRevision);
    }
  }

  get(key: KeyText, revision: number = this.revision): Row | undefined {
    const row = this.#keys.get(key);
    if (revision >= this.revision || (row !== undefined && row[2] <= revision)) {
      return row;
    }
    const [later] = this.#past.range({ from: [key, revision + 1], to: [key, Number.MAX_VALUE], limit: 1 });
    return this.#goBack(key, later === undefined ? row : this.#replaced.get([later[0][1], key]), revision);
  }

  /** What the keys of a span held at a revision, in their order. */
  *range(span: Span, revision: number = this.revision): IterableIterator<readonly [KeyText, Row]> {
    if (isSingleKey(span)) {
      const row = this.get(span.from, revision);
      if (row !== undefined) {
        yield [span.from, row];
      }
    } else if (revision >= this.revision) {
      yield* this.#keys.range(tableRange(span.from, span.to));
    } else {
      yield* this.#pastRange(span, revision);
    }
  }

  /** The keys that each revision changed, from one on that is kept. */
  *changedKeys(fromRevision: number): IterableIterator<readonly [revision: number, keys: readonly KeyText[]]> {
    let revision = fromRevision;
    let keys: KeyText[] = [];
    for (const [[changedAt], key] of this.#changes.range({ from: [fromRevision, 0] })) {
      if (changedAt !== revision && keys.length > 0) {
        yield [revision, keys];
        keys = [];
      }
      revision = changedAt;
      keys.push(key);
    }
    if (keys.length > 0) {
      yield [revision, keys];
    }
  }

  /**
   * The keys that one revision changed, in the order in which it did. Row by row: on the disk, the first range after a
   * change has to put all changes in order.
   */
  keysChangedBy(revision: number): readonly KeyText[] {
    const keys: KeyText[] = [];
    for (
      let key = this.#changes.get([revision, 0]);
      key !== undefined;
      key = this.#changes.get([revision, keys.length])
    ) {
      keys.push(key);
    }
    return keys;
  }

  /** What a revision did to a key that it changed. */
  change(key: KeyText, revision: number): KeyChange {
    return { key, before: this.#replaced.get([revision, key]), after: this.get(key, revision) };
  }

  lease(lease: bigint): LeaseState | undefined {
    const row = this.#leases.get(leaseText(lease));
    return row && { lease, ttlMs: row[0], period: row[1] };
  }

  *leases(): IterableIterator<LeaseState> {
    for (const [id, [ttlMs, period]] of this.#leases.range()) {
      yield { lease: leaseOf(id), ttlMs, period };
    }
  }

  /** The keys that end with a lease, in their order. */
  leasedKeys(lease: bigint): readonly KeyText[] {
    const id = leaseText(lease);
    return Array.from(this.#leased.range({ from: [id, ''], to: [`${id}\0`, ''] }), ([[, key]]) => key);
  }

  /** From a row of the key to what it held at a revision before that row was replaced. */
  #goBack(key: KeyText, later: Row | undefined, revision: number): Row | undefined {
    let row = later;
    while (row !== undefined && row[2] > revision) {
      const [, createRevision, modRevision] = row;
      row = createRevision > revision ? undefined : this.#replaced.get([modRevision, key]);
    }
    return row;
  }

  *#pastRange(span: Span, revision: number): IterableIterator<readonly [KeyText, Row]> {
    for (const [key, later] of this.#laterRows(span, revision)) {
      const row = this.#goBack(key, later, revision);
      if (row !== undefined) {
        yield [key, row];
      }
    }
  }

  /** Where to go back from, for each key. Reads `keys` and `past` side by side: a key may be in either, or in both. */
  *#laterRows({ from, to }: Span, revision: number): IterableIterator<readonly [KeyText, Row | undefined]> {
    const current = this.#keys.range(tableRange(from, to));
    let now = current.next();
    let lastKey: KeyText | null = null;
    for (const [[key, until]] of this.#past.range(tableRange<PastKey>([from, 0], to === null ? null : [to, 0]))) {
      if (until <= revision || key === lastKey) {
        continue;
      }
      lastKey = key;
      for (; now.done !== true && now.value[0] <= key; now = current.next()) {
        if (now.value[0] < key) {
          yield now.value;
        }
      }
      yield [key, this.#replaced.get([until, key])];
    }
    for (; now.done !== true; now = current.next()) {
      yield now.value;
    }
  }
}

/** Such tables would show a wrong past. */
export function hasOtherLayout(tables: ReadTables): boolean {
  return [...tables.table('counters').range()].some(([layout]) => layout !== LAYOUT);
}

function tableRange<Key extends KeyText | PastKey>(from: Key, to: Key | null): TableRange<Key> {
  return to === null ? { from } : { from, to };
}

/** As an unsigned number, so that all have the same length. */
export function leaseText(lease: bigint): string {
  return BigInt.asUintN(64, lease).toString(16).padStart(16, '0');
}

function leaseOf(text: string): bigint {
  return BigInt.asIntN(64, BigInt(`0x${text}`));
}
