/** Writes to the multi-version key-value store. `state.ts` describes the tables. */
import { CoordinationError } from '../errors.ts';
import type { ImportedKey, Setting } from './requests.ts';
import { type Change, type Head, headBefore, type KeyText, keyText, leaseOf, NO_HEAD, type Span } from './rows.ts';
import { type ChangeKey, type Counters, LAYOUT, type LeaseRow, leaseText, type PastKey, StateReader } from './state.ts';
import type { Table, Tables } from './tables.ts';

/**
 * A compaction only records its revision. Each later request sweeps this many revisions, so no request blocks for long.
 */
const SWEPT_PER_REQUEST = 4;

/** A `SweepRequest` stops after the revision with which it has swept this many changes. */
const CHANGES_PER_SWEEP = 1000;

/** Every version with a multiple of this number is indexed in `past`, which bounds the cost of a historical read. */
const INDEXED_VERSIONS = 8;

export class StateWriter extends StateReader {
  readonly #stored: Counters;
  readonly #tables: Tables;
  readonly #keys: Table<KeyText, Head>;
  readonly #past: Table<PastKey, number>;
  readonly #changes: Table<ChangeKey, Change>;
  readonly #leases: Table<string, LeaseRow>;
  readonly #leased: Table<readonly [lease: string, key: KeyText], 0>;
  readonly #counters: Table<string, Counters>;
  #changeCount = 0;

  constructor(tables: Tables) {
    super(tables);
    this.#stored = this.counters;
    this.#tables = tables;
    this.#keys = tables.table('keys');
    this.#past = tables.table('past');
    this.#changes = tables.table('changes');
    this.#leases = tables.table('leases');
    this.#leased = tables.table('leased');
    this.#counters = tables.table('counters');
  }

  /** True if the current request has changed a key. */
  get hasChanges(): boolean {
    return this.#changeCount > 0;
  }

  /** Writes a key and returns its previous head. `null` keeps the current value or lease. */
  put(key: KeyText, value: Uint8Array | null, lease: bigint | null): Head | undefined {
    const before = this.#keys.get(key);
    const old = before ?? NO_HEAD;
    const oldLease = leaseOf(old);
    const newLease = lease ?? oldLease;
    const subRevision = this.#appendChange([key, value ?? this.rowOf(old)[0], newLease || 0, ...old]);
    const { revision } = this;
    this.#keys.put(key, [subRevision, before?.[1] ?? revision, revision, old[3] + 1, newLease || 0]);
    if (oldLease === newLease) {
      return before;
    }
    if (oldLease !== 0n) {
      this.#leased.remove([leaseText(oldLease), key]);
    }
    if (newLease !== 0n) {
      this.#leased.put([leaseText(newLease), key], 0);
    }
    return before;
  }

  /** Returns the number of deleted keys. */
  deleteRange(span: Span): number {
    const keys = [...this.range(span)].map(([key]) => key);
    for (const key of keys) {
      this.#delete(key);
    }
    return keys.length;
  }

  /** @throws CoordinationError `LEASE_NOT_FOUND` */
  checkLease(lease: bigint): void {
    if (this.lease(lease) !== undefined) {
      return;
    }
    throw new CoordinationError(
      'LEASE_NOT_FOUND',
      `lease ${lease} not found: it expired, was revoked or never existed`,
    );
  }

  /** Starts a new period of the lease, for a grant or a renewal. */
  beginLease(lease: bigint, ttlMs: number): void {
    const [revision, compactRevision, sweptRevision, period] = this.counters;
    this.counters = [revision, compactRevision, sweptRevision, period + 1];
    this.#leases.put(leaseText(lease), [ttlMs, period + 1]);
  }

  revoke(lease: bigint): void {
    // Delete in key order, as etcd does.
    for (const key of this.leasedKeys(lease)) {
      this.#delete(key);
    }
    this.#leases.remove(leaseText(lease));
  }

  hasChange(at: ChangeKey): boolean {
    return this.#changes.get(at) !== undefined;
  }

  /**
   * The changes only hold the values. They are below the swept revision, so they are never read as history, and each is
   * deleted when the change that replaces it is swept.
   */
  importKeys(revision: number, keys: readonly ImportedKey[]): void {
    for (const { key, value, lease, createRevision, modRevision, subRevision, version } of keys) {
      const text = keyText(key);
      this.#changes.put([modRevision, subRevision], [text, value, lease || 0, ...NO_HEAD]);
      this.#keys.put(text, [subRevision, createRevision, modRevision, version, lease || 0]);
      if (lease !== 0n) {
        this.#leased.put([leaseText(lease), text], 0);
      }
    }
    this.counters = [revision, revision, revision, this.counters[3]];
  }

  putSetting(name: string, setting: Setting): void {
    this.#tables.table<string, Setting>('settings').put(name, setting);
  }

  compact(revision: number): void {
    const [newest, , sweptRevision, period] = this.counters;
    this.counters = [newest, revision, sweptRevision, period];
  }

  sweepMore(): void {
    for (let changes = 0; changes < CHANGES_PER_SWEEP && this.hasUnsweptHistory; ) {
      changes += this.#sweep(1);
    }
  }

  /** Advances to at least `revision` and compacts all earlier revisions. */
  bumpRevision(revision: number): void {
    const [newest, , sweptRevision, period] = this.counters;
    const bumped = Math.max(revision, newest + 1);
    this.counters = [bumped, bumped, sweptRevision, period];
  }

  /** Ends the current request. The next change starts a new revision. */
  endRevision(): void {
    this.#changeCount = 0;
    // A request sweeps more revisions than it adds, so the sweep always catches up.
    this.#sweep(SWEPT_PER_REQUEST);
  }

  /** Stores the counters. Must be called after the last request. */
  close(): void {
    if (this.counters !== this.#stored) {
      this.#counters.put(LAYOUT, this.counters);
    }
  }

  #delete(key: KeyText): void {
    const before = this.#keys.get(key) ?? NO_HEAD;
    this.#appendChange([key, null, 0, ...before]);
    this.#keys.remove(key);
    if (before[4] !== 0) {
      this.#leased.remove([leaseText(before[4]), key]);
    }
  }

  /** Appends a change to the current revision and returns its sub-revision. */
  #appendChange(change: Change): number {
    const subRevision = this.#changeCount;
    if (subRevision === 0) {
      const [revision, compactRevision, sweptRevision, period] = this.counters;
      this.counters = [revision + 1, compactRevision, sweptRevision, period];
    }
    this.#changes.put([this.revision, subRevision], change);
    if (isIndexed(change)) {
      this.#past.put([change[0], this.revision], subRevision);
    }
    this.#changeCount += 1;
    return subRevision;
  }

  /** Deletes up to this many compacted revisions. Returns the number of their changes. */
  #sweep(revisionsMax: number): number {
    const [revision, compactRevision, sweptRevision, period] = this.counters;
    if (sweptRevision === compactRevision) {
      return 0;
    }
    let swept = sweptRevision;
    let changeCount = 0;
    for (let count = 0; count < revisionsMax && swept < compactRevision; count += 1) {
      const changes = this.changesBy(swept);
      for (const [subRevision, change] of changes.entries()) {
        this.#sweepChange(change, [swept, subRevision]);
      }
      changeCount += changes.length;
      swept = changes.length > 0 ? swept + 1 : Math.min(this.#nextChangedRevision(swept), compactRevision);
    }
    this.counters = [revision, compactRevision, swept, period];
    return changeCount;
  }

  /** Skips the gap that a recovery leaves in the revisions, which is too wide to step through. */
  #nextChangedRevision(afterRevision: number): number {
    const [next] = this.#changes.range({ from: [afterRevision + 1, 0], limit: 1 });
    return next?.[0][0] ?? Number.POSITIVE_INFINITY;
  }

  /** A put holds the key's value, so it is deleted only when the change that replaced it is swept. */
  #sweepChange(change: Change, at: ChangeKey): void {
    const [key, value] = change;
    const before = headBefore(change);
    if (before !== undefined) {
      this.#changes.remove([before[2], before[0]]);
    }
    if (value === null) {
      this.#changes.remove(at);
    }
    if (isIndexed(change)) {
      this.#past.remove([key, at[0]]);
    }
  }
}

/** True if the change has a row in `past`. */
function isIndexed([, value, , , , , version]: Change): boolean {
  return value === null || (version > 0 && version % INDEXED_VERSIONS === 0);
}
