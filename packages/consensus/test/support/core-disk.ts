/** The disk of a test node: the data that survives a crash, and the queue of pending writes. */
import type { InstallSnapshotEffect, PersistEffect } from '../../src/core/effect.ts';
import { canFollow, type Entry, lastIndexOf, lastLogIdOf } from '../../src/core/entry.ts';
import { type HardState, INITIAL_HARD_STATE } from '../../src/core/hard-state.ts';
import { type LogId, type LogIndex, NO_LOG_ID } from '../../src/core/ids.ts';
import { NO_MEMBERSHIP, type StoredMembership } from '../../src/core/membership/membership.ts';
import type { SnapshotMeta } from '../../src/core/message.ts';
import type { InitialState } from '../../src/core/state.ts';
import { boundariesOf } from './core-kit.ts';

/** A snapshot, whose content is simply the applied entries. */
export interface TestSnapshot {
  readonly meta: SnapshotMeta;
  readonly entries: readonly Entry[];
}

/** A log with random access by index. A node has one on disk and one in memory. */
export class TestLog {
  purged: LogId;
  /** For each index after `purged`, the entry that contains it. */
  entries: Entry[];

  constructor(purged: LogId = NO_LOG_ID, entries: readonly Entry[] = []) {
    this.purged = purged;
    this.entries = [...entries];
  }

  get lastLogId(): LogId {
    const last = this.entries.at(-1);
    return last === undefined ? this.purged : lastLogIdOf(last);
  }

  has({ term, index }: LogId): boolean {
    if (index <= this.purged.index) {
      return true;
    }
    return this.entries[index - this.purged.index - 1]?.logId.term === term;
  }

  /** Returns the entry at each index of `[fromIndex, toIndex)`. Throws if any of the entries is missing. */
  range(fromIndex: LogIndex, toIndex: LogIndex): Entry[] {
    const found = this.entries.slice(fromIndex - this.purged.index - 1, toIndex - this.purged.index - 1);
    if (fromIndex <= this.purged.index || found.length !== toIndex - fromIndex) {
      throw new Error(`no entries [${fromIndex}, ${toIndex}) in log (${this.purged.index}, ${this.lastLogId.index}]`);
    }
    return found;
  }

  write({ truncateFrom, entries }: Pick<PersistEffect, 'truncateFrom' | 'entries'>): void {
    if (truncateFrom !== null) {
      if (truncateFrom <= this.purged.index) {
        throw new Error(`truncating purged entries from ${truncateFrom}`);
      }
      this.entries = this.entries.slice(0, truncateFrom - this.purged.index - 1);
      if (this.lastLogId.index >= truncateFrom) {
        throw new Error(`truncating from ${truncateFrom}, within an entry`);
      }
    }
    for (const entry of entries) {
      const expected = this.lastLogId.index + 1;
      if (!canFollow(entry, this.lastLogId, this.entries.length === 0)) {
        throw new Error(`wrote entry ${entry.logId.index}, expected ${expected}`);
      }
      this.entries.push(...new Array<Entry>(lastIndexOf(entry) + 1 - expected).fill(entry));
    }
  }

  purge(upTo: LogId): void {
    if (upTo.index <= this.purged.index) {
      return;
    }
    this.entries = this.entries.slice(upTo.index - this.purged.index);
    this.purged = upTo;
  }

  discard(last: LogId): void {
    this.entries = [];
    this.purged = last;
  }
}

export class TestDisk {
  readonly log: TestLog;
  hardState: HardState = INITIAL_HARD_STATE;
  committed: LogId = NO_LOG_ID;
  snapshot: TestSnapshot | null = null;
  /** The membership to use until the node has a snapshot or a membership entry. */
  membership: StoredMembership = NO_MEMBERSHIP;
  /** The number of writes so far, including snapshot installations. */
  writes = 0;

  constructor(log: TestLog = new TestLog()) {
    this.log = log;
  }

  persist(effect: PersistEffect): void {
    this.writes += 1;
    if (effect.hardState !== null) {
      this.hardState = effect.hardState;
    }
    this.log.write(effect);
  }

  install(effect: InstallSnapshotEffect, snapshot: TestSnapshot): void {
    this.writes += 1;
    this.snapshot = snapshot;
    if (effect.discardLog) {
      this.log.discard(effect.meta.lastLogId);
    } else {
      this.log.purge(effect.meta.lastLogId);
    }
    this.committed = effect.meta.lastLogId;
  }

  /**
   * A snapshot may cover entries that were committed by other nodes before they reached this disk. The stored log then
   * ends before the snapshot or has stale entries, and is reset to continue after the snapshot.
   */
  recover(): void {
    const applied = this.snapshot?.meta.lastLogId ?? NO_LOG_ID;
    if (!this.log.has(applied)) {
      this.log.discard(applied);
    }
  }

  /** Returns the state after a restart. The state machine is in memory, so it starts from the snapshot. */
  initialState(): InitialState {
    const { log, snapshot } = this;
    const applied = snapshot?.meta.lastLogId ?? NO_LOG_ID;
    const stored = log.entries.flatMap(({ logId, membership }) => (membership === null ? [] : [{ logId, membership }]));
    return {
      hardState: this.hardState,
      boundaries: boundariesOf(
        log.entries.map((entry) => entry.logId.term),
        log.purged,
      ),
      purged: log.purged,
      last: log.lastLogId,
      committed: this.committed,
      applied,
      snapshot: applied,
      membership: snapshot?.meta.membership ?? this.membership,
      logMemberships: stored.filter(({ logId }) => logId.index > applied.index),
      lastTimeMs: log.entries.at(-1)?.timeMs ?? snapshot?.meta.lastTimeMs ?? 0,
    };
  }
}
