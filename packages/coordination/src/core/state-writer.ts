/** Changes the state. */
import { CoordinationError } from '../errors.ts';
import type { KeyText, Row, Span } from './rows.ts';
import { leaseOf } from './rows.ts';
import type { ChangeKey, Counters, LeaseRow, PastKey, ReplacedKey } from './state.ts';
import { LAYOUT, leaseText, StateReader } from './state.ts';
import type { Table, Tables } from './tables.ts';

/** What is given up by a compaction is removed in the course of later requests: one must not stop the node for long. */
const SWEPT_PER_REQUEST = 4;

/** A read of the past goes back through no more versions of a key than these. */
const INDEXED_VERSIONS = 8;

const NO_VALUE = new Uint8Array(0);

export class StateWriter extends StateReader {
  readonly #stored: Counters;
  readonly #keys: Table<KeyText, Row>;
  readonly #past: Table<PastKey, 0>;
  readonly #replaced: Table<ReplacedKey, Row>;
  readonly #changes: Table<ChangeKey, KeyText>;
  readonly #leases: Table<string, LeaseRow>;
  readonly #leased: Table<readonly [lease: string, key: KeyText], 0>;
  readonly #counters: Table<string, Counters>;
  #changeCount = 0;

  constructor(tables: Tables) {
    super(tables);
    this.#stored = this.counters;
    this.#keys = tables.table('keys');
    this.#past = tables.table('past');
    this.#replaced = tables.table('replaced');
    this.#changes = tables.table('changes');
    this.#leases = tables.table('leases');
    this.#leased = tables.table('leased');
    this.#counters = tables.table('counters');
  }

  /** In this revision. */
  get hasChanges(): boolean {
    return this.#changeCount > 0;
  }

  /** `null` keeps the value or the lease that is there. Returns what was there before. */
  put(key: KeyText, value: Uint8Array | null, lease: bigint | null): Row | undefined {
    const before = this.#replace(key);
    const [oldValue, createRevision, , version] = before ?? [NO_VALUE, this.revision, 0, 0];
    const oldLease = before === undefined ? 0n : leaseOf(before);
    const newLease = lease ?? oldLease;
    this.#keys.put(key, [value ?? oldValue, createRevision, this.revision, version + 1, newLease || 0]);
    if (version > 0 && version % INDEXED_VERSIONS === 0) {
      this.#past.put([key, this.revision], 0);
    }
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

  /** Returns how many keys there were. */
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
    throw new CoordinationError('LEASE_NOT_FOUND', `there is no lease ${lease}: it has ended, or never was`);
  }

  /** Grants or renews it. */
  beginLease(lease: bigint, ttlMs: number): void {
    const [revision, compactRevision, sweptRevision, period] = this.counters;
    this.counters = [revision, compactRevision, sweptRevision, period + 1];
    this.#leases.put(leaseText(lease), [ttlMs, period + 1]);
  }

  revoke(lease: bigint): void {
    // In the order of the keys, as in etcd.
    for (const key of this.leasedKeys(lease)) {
      this.#delete(key);
    }
    this.#leases.remove(leaseText(lease));
  }

  compact(revision: number): void {
    const [newest, , sweptRevision, period] = this.counters;
    this.counters = [newest, revision, sweptRevision, period];
  }

  /** What is changed from now on is another revision. */
  endRevision(): void {
    this.#changeCount = 0;
    this.#sweep();
  }

  /** To be called when all is done. */
  close(): void {
    if (this.counters !== this.#stored) {
      this.#counters.put(LAYOUT, this.counters);
    }
  }

  #delete(key: KeyText): void {
    const before = this.#replace(key);
    const lease = before === undefined ? 0n : leaseOf(before);
    this.#keys.remove(key);
    this.#past.put([key, this.revision], 0);
    if (lease !== 0n) {
      this.#leased.remove([leaseText(lease), key]);
    }
  }

  /** Keeps what the key holds as its past. */
  #replace(key: KeyText): Row | undefined {
    const row = this.#keys.get(key);
    const [revision, ...rest] = this.counters;
    if (this.#changeCount === 0) {
      this.counters = [revision + 1, ...rest];
    }
    if (row !== undefined) {
      this.#replaced.put([this.revision, key], row);
    }
    this.#changes.put([this.revision, this.#changeCount], key);
    this.#changeCount += 1;
    return row;
  }

  /** Removes more revisions than a request adds, so that it gets to an end. */
  #sweep(): void {
    const [revision, compactRevision, sweptRevision, period] = this.counters;
    const until = Math.min(compactRevision, sweptRevision + SWEPT_PER_REQUEST);
    if (sweptRevision === until) {
      return;
    }
    for (let swept = sweptRevision; swept < until; swept += 1) {
      for (const [place, key] of this.keysChangedBy(swept).entries()) {
        this.#changes.remove([swept, place]);
        this.#replaced.remove([swept, key]);
        this.#past.remove([key, swept]);
      }
    }
    this.counters = [revision, compactRevision, until, period];
  }
}
