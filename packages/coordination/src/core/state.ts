/**
 * Reads the multi-version key-value store at any retained revision.
 *
 * | table | key | value |
 * |---|---|---|
 * | `changes` | revision, sub-revision | a `Change`; this is the only table that holds values |
 * | `keys` | key | the current `Head`, which points to the change that holds the value |
 * | `past` | key, revision | the sub-revision of a deletion, or of every `INDEXED_VERSIONS`-th overwrite |
 * | `leases` | lease ID | a `LeaseRow` |
 * | `leased` | lease ID, key | 0; the row means that the key is attached to the lease |
 * | `settings` | name | a `Setting` |
 * | `counters` | `LAYOUT` | the `Counters` |
 *
 * A value is written once, at the end of `changes`, and keys can be counted and compared without reading values.
 *
 * A revision changes a key at most once, and each change records the head that it replaced, so the versions of a key
 * form a backward-linked list. A read at revision R starts from the key's first row after R in `past`, or from `keys`
 * if there is none, and follows the list back. Indexing every version by key would be simpler, but each put would then
 * dirty an additional disk page.
 */
import { CoordinationError, corruptStateError, RevisionCompactedError } from '../errors.ts';
import { type DeferredDeletion, deletionOf } from './deferred-deletion.ts';
import type { Setting } from './requests.ts';
import { type Change, type Head, headBefore, isSingleKey, type KeyText, type Row, type Span } from './rows.ts';
import type { ReadTable, ReadTables, TableRange } from './tables.ts';

/** The sweep continues at the change `[sweptRevision, sweptChanges]`. `period` is the latest period of any lease. */
export type Counters = readonly [
  revision: number,
  compactRevision: number,
  sweptRevision: number,
  period: number,
  sweptChanges: number,
  deletions: readonly DeferredDeletion[],
];

/** As in etcd, an empty store has revision 1 and the first write creates revision 2. */
const FIRST_COUNTERS: Counters = [1, -1, -1, 0, 0, []];

/** The version of the table layout. */
export const LAYOUT = '4';

export type LeaseRow = readonly [ttlMs: number, period: number];

export interface LeaseState {
  readonly lease: bigint;
  readonly ttlMs: number;
  /** See `RevokeRequest`. */
  readonly period: number;
}

export type PastKey = readonly [key: KeyText, revision: number];
export type ChangeKey = readonly [revision: number, subRevision: number];

export class StateReader {
  protected counters: Counters;
  readonly #tables: ReadTables;
  readonly #keys: ReadTable<KeyText, Head>;
  readonly #past: ReadTable<PastKey, number>;
  readonly #changes: ReadTable<ChangeKey, Change>;
  readonly #leases: ReadTable<string, LeaseRow>;
  readonly #leased: ReadTable<readonly [lease: string, key: KeyText], 0>;

  constructor(tables: ReadTables) {
    this.counters = tables.table<string, Counters>('counters').get(LAYOUT) ?? FIRST_COUNTERS;
    this.#tables = tables;
    this.#keys = tables.table('keys');
    this.#past = tables.table('past');
    this.#changes = tables.table('changes');
    this.#leases = tables.table('leases');
    this.#leased = tables.table('leased');
  }

  get revision(): number {
    return this.counters[0];
  }

  /** The oldest readable revision; less than 1 before the first compaction. */
  get compactRevision(): number {
    return this.counters[1];
  }

  /** The unfinished deletions, oldest first. */
  get deletions(): readonly DeferredDeletion[] {
    return this.counters[5];
  }

  get hasUnsweptHistory(): boolean {
    return this.counters[2] < this.compactRevision;
  }

  /** @throws CoordinationError `FUTURE_REVISION` or `COMPACTED` */
  checkRevision(revision: number): void {
    if (revision > this.revision) {
      throw new CoordinationError(
        'FUTURE_REVISION',
        `revision ${revision} is a future revision; the current revision is ${this.revision}`,
      );
    }
    if (revision < this.compactRevision) {
      throw new RevisionCompactedError(revision, this.compactRevision);
    }
  }

  get(key: KeyText, revision: number = this.revision): Head | undefined {
    const head = this.#storedHead(key, revision);
    return head === undefined || this.#isDeleted(key, head, revision) ? undefined : head;
  }

  #isDeleted(key: KeyText, head: Head, revision: number): boolean {
    const { deletions } = this;
    return deletions.length > 0 && (deletionOf(deletions, key, head)?.revision ?? Number.POSITIVE_INFINITY) <= revision;
  }

  #storedHead(key: KeyText, revision: number): Head | undefined {
    const head = this.#keys.get(key);
    if (revision >= this.revision || (head !== undefined && head[2] <= revision)) {
      return head;
    }
    const [later] = this.#past.range({ from: [key, revision + 1], to: [key, Number.MAX_VALUE], limit: 1 });
    return this.#goBack(later === undefined ? head : headBefore(this.#change(later[0][1], later[1])), revision);
  }

  /** Loads the value that a head points to. */
  rowOf([subRevision, createRevision, modRevision, version, lease]: Head): Row {
    // Safe: a head never points to a deletion, so the value is not null.
    return [this.#change(modRevision, subRevision)[1] as Uint8Array, createRevision, modRevision, version, lease];
  }

  /** Iterates in key order over the keys of a span as of a revision. */
  *range(span: Span, revision: number = this.revision): IterableIterator<readonly [KeyText, Head]> {
    if (isSingleKey(span)) {
      const head = this.get(span.from, revision);
      if (head !== undefined) {
        yield [span.from, head];
      }
      return;
    }
    const rows =
      revision >= this.revision ? this.#keys.range(tableRange(span.from, span.to)) : this.#pastRange(span, revision);
    for (const row of rows) {
      if (!this.#isDeleted(row[0], row[1], revision)) {
        yield row;
      }
    }
  }

  /**
   * Iterates over the changes of each revision, starting at `fromRevision`, which must not be compacted. It ends after
   * the first `changesMax` changes of a revision that has at least that many.
   */
  *history(
    fromRevision: number,
    changesMax: number,
  ): IterableIterator<readonly [revision: number, changes: readonly Change[]]> {
    let revision = fromRevision;
    let changes: Change[] = [];
    for (const [[changedAt], change] of this.#changes.range({ from: [fromRevision, 0] })) {
      if (changedAt !== revision && changes.length > 0) {
        yield [revision, changes];
        changes = [];
      }
      revision = changedAt;
      if (changes.push(change) === changesMax) {
        break;
      }
    }
    if (changes.length > 0) {
      yield [revision, changes];
    }
  }

  /**
   * Returns up to `limit` changes of one revision in order, from the sub-revision `first` on. It uses point reads,
   * because on disk the first range read after a write has to sort all buffered writes.
   */
  changesBy(revision: number, first = 0, limit: number = Number.POSITIVE_INFINITY): readonly Change[] {
    const changes: Change[] = [];
    while (changes.length < limit) {
      const next = this.#changes.get([revision, first + changes.length]);
      if (next === undefined) {
        break;
      }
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

  /** Iterates over the keys that are attached to a lease, in key order. */
  *leasedKeys(lease: bigint): IterableIterator<KeyText> {
    for (const key of this.storedKeysOf(lease, '')) {
      if (this.deletions.length === 0 || this.get(key) !== undefined) {
        yield key;
      }
    }
  }

  /** Like `leasedKeys`, starting at `from` and including the keys of deferred deletions. */
  protected *storedKeysOf(lease: bigint, from: KeyText): IterableIterator<KeyText> {
    const id = leaseText(lease);
    for (const [[, key]] of this.#leased.range({ from: [id, from], to: [`${id}\0`, ''] })) {
      yield key;
    }
  }

  setting(name: string): Setting {
    return this.#tables.table<string, Setting>('settings').get(name) ?? { version: 0, value: null };
  }

  #change(revision: number, subRevision: number): Change {
    const change = this.#changes.get([revision, subRevision]);
    if (change === undefined) {
      throw corruptStateError(`change ${subRevision} of revision ${revision} is missing`);
    }
    return change;
  }

  /** Follows the version list back from a later head to the head that was current at `revision`. */
  #goBack(later: Head | undefined, revision: number): Head | undefined {
    let head = later;
    while (head !== undefined && head[2] > revision) {
      const [subRevision, createRevision, modRevision] = head;
      head = createRevision > revision ? undefined : headBefore(this.#change(modRevision, subRevision));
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

  /**
   * Yields the starting head for `#goBack` of each key. Merges `keys` and `past`, since a key may be in either or both.
   */
  *#laterHeads({ from, to }: Span, revision: number): IterableIterator<readonly [KeyText, Head | undefined]> {
    const current = this.#keys.range(tableRange(from, to));
    let now = current.next();
    let lastKey: KeyText | null = null;
    const past = this.#past.range(tableRange<PastKey>([from, 0], to === null ? null : [to, 0]));
    for (const [[key, until], subRevision] of past) {
      // Yield these keys first, so that a reader with a limit does not have to scan `past` for a relevant row.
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
      yield [key, headBefore(this.#change(until, subRevision))];
    }
    for (; now.done !== true; now = current.next()) {
      yield now.value;
    }
  }
}

/** True if the tables were written with another `LAYOUT`. Reading them would return wrong history. */
export function hasOtherLayout(tables: ReadTables): boolean {
  return [...tables.table('counters').range()].some(([layout]) => layout !== LAYOUT);
}

export function tableRange<Key extends KeyText | PastKey>(from: Key, to: Key | null): TableRange<Key> {
  return to === null ? { from } : { from, to };
}

/** Formats a lease ID as unsigned, fixed-width hexadecimal, for use as a table key. */
export function leaseText(lease: bigint): string {
  return BigInt.asUintN(64, lease).toString(16).padStart(16, '0');
}

function leaseOf(text: string): bigint {
  return BigInt.asIntN(64, BigInt(`0x${text}`));
}
