/** What a log says besides its entries. */
import type { HardState } from '../core/hard-state.ts';
import type { LogId } from '../core/ids.ts';
import type { StoreIdentity } from '../ports/log-store.ts';
import type { LogView } from '../storage/wal/log-view.ts';

export interface StoredRecords {
  readonly identity: StoreIdentity;
  readonly hardState: HardState;
  /** As it was saved last; the log may know better. */
  readonly committed: LogId;
  readonly lastPurged: LogId;
}

export function recordsOf({ log: { identity, image } }: LogView): StoredRecords {
  const { hardState, committed, bounds } = image;
  return { identity, hardState, committed, lastPurged: bounds.lastPurged };
}
