/** A minimal correct log store. Tests override individual steps to inject bugs. */

import { IdentityError, StorageError } from '../../../consensus/src/base/errors.ts';
import type {
  LogStore,
  LogStoreOpenOptions,
  LogStoreState,
  StoreIdentity,
} from '../../../consensus/src/base/ports/log-store.ts';
import { canFollow, type Entry, lastIndexOf, lastLogIdOf } from '../../../consensus/src/core/entry.ts';
import { type HardState, INITIAL_HARD_STATE } from '../../../consensus/src/core/hard-state.ts';
import { type LogId, type LogIndex, NO_LOG_ID } from '../../../consensus/src/core/ids.ts';

/** Retains its data when closed, like a file. */
export class PlainLogStore implements LogStore {
  readonly isDurable = true;
  identity: StoreIdentity | null = null;
  hardState: HardState = INITIAL_HARD_STATE;
  committed: LogId = NO_LOG_ID;
  lastPurged: LogId = NO_LOG_ID;
  entries: Entry[] = [];
  isOpen = false;
  hasFailed = false;

  async open({ nodeId, clusterName, newInstanceId }: LogStoreOpenOptions): Promise<LogStoreState> {
    this.identity ??= { nodeId, instanceId: newInstanceId, clusterId: null, clusterName };
    if (this.identity.nodeId !== nodeId || this.identity.clusterName !== clusterName) {
      throw new IdentityError('the store of another node');
    }
    this.isOpen = true;
    this.hasFailed = false;
    const { identity, hardState, committed, lastPurged } = this;
    return { identity, hardState, committed, lastPurged, lastLogId: this.lastLogId() };
  }

  async saveIdentity(identity: StoreIdentity): Promise<void> {
    this.checkWritable();
    this.identity = identity;
  }

  async saveHardState(hardState: HardState): Promise<void> {
    this.checkWritable();
    this.hardState = hardState;
  }

  async saveCommitted(committed: LogId): Promise<void> {
    this.checkWritable();
    this.committed = committed;
  }

  async append(entries: readonly Entry[]): Promise<void> {
    this.checkWritable();
    this.checkFollows(entries);
    this.entries.push(...entries);
  }

  async truncate(fromIndex: LogIndex): Promise<void> {
    this.checkWritable();
    this.entries = this.entries.filter((entry) => lastIndexOf(entry) < fromIndex);
  }

  async purge(upTo: LogId): Promise<void> {
    this.checkWritable();
    if (upTo.index > this.lastPurged.index) {
      this.entries = this.entries.filter((entry) => lastIndexOf(entry) > upTo.index);
      this.lastPurged = upTo;
    }
  }

  async read(fromIndex: LogIndex, toIndex: LogIndex, maxBytes: number): Promise<readonly Entry[]> {
    if (!this.isOpen) {
      throw new StorageError('closed');
    }
    const page: Entry[] = [];
    let bytes = 0;
    for (const entry of this.entries) {
      const firstIndex = Math.max(fromIndex, entry.logId.index, this.lastPurged.index + 1);
      if (firstIndex > lastIndexOf(entry) || firstIndex >= toIndex) {
        continue;
      }
      bytes += entry.payload.byteLength;
      if (page.length > 0 && bytes > maxBytes) {
        break;
      }
      page.push(entry);
    }
    return page;
  }

  async close(): Promise<void> {
    this.isOpen = false;
  }

  lastLogId(): LogId {
    const last = this.entries.at(-1);
    return last === undefined ? this.lastPurged : lastLogIdOf(last);
  }

  checkWritable(): void {
    if (!this.isOpen || this.hasFailed) {
      throw new StorageError('closed or failed');
    }
  }

  checkFollows(entries: readonly Entry[]): void {
    let last = this.lastLogId();
    for (const entry of entries) {
      if (!canFollow(entry, last, last === this.lastPurged)) {
        this.hasFailed = true;
        throw new StorageError('the entries leave a gap');
      }
      last = lastLogIdOf(entry);
    }
  }
}
