/**
 * The state at every revision that is kept.
 *
 * | table | key | value |
 * |---|---|---|
 * | `changes` | revision, place within it | see `Change`: the only table with values |
 * | `keys` | key | its `Head`: what it holds now, and with which change the value lies |
 * | `past` | key, revision | the place of a change that deleted the key, or replaced one of every `INDEXED_VERSIONS` |
 * | `leases` | id | see `LeaseRow` |
 * | `leased` | id of a lease, key | 0: the key ends with the lease |
 * | `counters` | `LAYOUT` | see `Counters` |
 *
 * So a value is written once, at the end of a table, and keys are counted and compared without reading theirs.
 *
 * A key is changed at most once by a revision, and each change has the head that it replaced. To find what a key held at
 * revision 5, begin with the first revision after that in `past`, or else in `keys`, and go back from there. All
 * versions by key would be simpler, but each put would then write a page of its own to the disk.
 */
import { CompactedError, CoordinationError, damagedKeys } from '../errors.ts';
import { type Change, type Head, headBefore, isSingleKey, type KeyText, type Row, type Span } from './rows.ts';
import type { ReadTable, ReadTables, TableRange } from './tables.ts';

/** Of the last change, of the last compaction, how far what that gave up is removed, and the last period of a lease. */
export type Counters = readonly [revision: number, compactRevision: number, sweptRevision: number, period: number];

/** A new state has revision 1, the first change makes 2. */
const FIRST_COUNTERS: Counters = [1, -1, -1, 0];

/** Names the way in which the tables are used. */
export const LAYOUT = '3';

export type LeaseRow = readonly [ttlMs: number, period: number];

export interface LeaseState {
  readonly lease: bigint;
  readonly ttlMs: number;
  /** See `RevokeRequest`. */
  readonly period: number;
}

export type PastKey = readonly [key: KeyText, revision: number];
export type ChangeKey = readonly [revision: number, place: number];

export class StateReader {
  protected counters: Counters;
  readonly #keys: ReadTable<KeyText, Head>;
  readonly #past: ReadTable<PastKey, number>;
  readonly #changes: ReadTable<ChangeKey, Change>;
  readonly #leases: ReadTable<string, LeaseRow>;
  readonly #leased: ReadTable<readonly [lease: string, key: KeyText], 0>;

  constructor(tables: ReadTables) {
    this.counters = tables.table<string, Counters>('counters').get(LAYOUT) ?? FIRST_COUNTERS;
    this.#keys = tables.table('keys');
    this.#past = tables.table('past');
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

  get(key: KeyText, revision: number = this.revision): Head | undefined {
    const head = this.#keys.get(key);
    if (revision >= this.revision || (head !== undefined && head[2] <= revision)) {
      return head;
    }
    const [later] = this.#past.range({ from: [key, revision + 1], to: [key, Number.MAX_VALUE], limit: 1 });
    return this.#goBack(later === undefined ? head : headBefore(this.#change(later[0][1], later[1])), revision);
  }

  /** With its value. */
  rowOf([place, createRevision, modRevision, version, lease]: Head): Row {
    // A cast: no head names a change that deleted its key.
    return [this.#change(modRevision, place)[1] as Uint8Array, createRevision, modRevision, version, lease];
  }

  /** What the keys of a span held at a revision, in their order. */
  *range(span: Span, revision: number = this.revision): IterableIterator<readonly [KeyText, Head]> {
    if (isSingleKey(span)) {
      const head = this.get(span.from, revision);
      if (head !== undefined) {
        yield [span.from, head];
      }
    } else if (revision >= this.revision) {
      yield* this.#keys.range(tableRange(span.from, span.to));
    } else {
      yield* this.#pastRange(span, revision);
    }
  }

  /** What each revision changed, from one on that is kept. */
  *history(fromRevision: number): IterableIterator<readonly [revision: number, changes: readonly Change[]]> {
    let revision = fromRevision;
    let changes: Change[] = [];
    for (const [[changedAt], change] of this.#changes.range({ from: [fromRevision, 0] })) {
      if (changedAt !== revision && changes.length > 0) {
        yield [revision, changes];
        changes = [];
      }
      revision = changedAt;
      changes.push(change);
    }
    if (changes.length > 0) {
      yield [revision, changes];
    }
  }

  /**
   * What one revision changed, in the order in which it did. Row by row: on the disk, the first range after a change has
   * to put all changes in order.
   */
  changesBy(revision: number): readonly Change[] {
    const changes: Change[] = [];
    for (let next = this.#changes.get([revision, 0]); next; next = this.#changes.get([revision, changes.length])) {
      changes.push(next);
    }
    return changes;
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

  #change(revision: number, place: number): Change {
    const change = this.#changes.get([revision, place]);
    if (change === undefined) {
      throw damagedKeys(`change ${place} of revision ${revision} is needed, but gone`);
    }
    return change;
  }

  /** From a head of a key to what the key held at a revision before that head was replaced. */
  #goBack(later: Head | undefined, revision: number): Head | undefined {
    let head = later;
    while (head !== undefined && head[2] > revision) {
      const [place, createRevision, modRevision] = head;
      head = createRevision > revision ? undefined : headBefore(this.#change(modRevision, place));
    }
    return head;
  }

  *#pastRange(span: Span, revision: number): IterableIterator<readonly [KeyText, Head]> {
    for (const [key, later] of this.#laterHeads(span, revision)) {
      const head = this.#goBack(later, revision);
      if (head !== undefined) {
        yield [key, head];
      }
    }
  }

  /** Where to go back from, for each key. Reads `keys` and `past` side by side: a key may be in either, or in both. */
  *#laterHeads({ from, to }: Span, revision: number): IterableIterator<readonly [KeyText, Head | undefined]> {
    const current = this.#keys.range(tableRange(from, to));
    let now = current.next();
    let lastKey: KeyText | null = null;
    const past = this.#past.range(tableRange<PastKey>([from, 0], to === null ? null : [to, 0]));
    for (const [[key, until], place] of past) {
      // At once, so that whoever has a limit need not wait for a row that counts.
      for (; now.done !== true && now.value[0] < key; now = current.next()) {
        yield now.value;
      }
      if (until <= revision || key === lastKey) {
        continue;
      }
      lastKey = key;
      if (now.done !== true && now.value[0] === key) {
        now = current.next();
      }
      yield [key, headBefore(this.#change(until, place))];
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
