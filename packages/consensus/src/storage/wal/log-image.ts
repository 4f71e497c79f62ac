/** What is in a log on the disk, as far as it is kept in memory: everything but the entries. */
import { type HardState, INITIAL_HARD_STATE } from '../../core/hard-state.ts';
import { type LogId, NO_LOG_ID } from '../../core/ids.ts';
import type { StoreIdentity } from '../../ports/log-store.ts';
import { LogOutline } from './log-bounds.ts';
import type { LogChange } from './log-change.ts';
import { LogPlaces } from './log-positions.ts';

/** Writing and recovery build it by the same steps. */
export class LogImage {
  identity: StoreIdentity | null = null;
  hardState: HardState = INITIAL_HARD_STATE;
  committed: LogId = NO_LOG_ID;
  outline: LogOutline = new LogOutline();
  places: LogPlaces = new LogPlaces();
  /** Was the store closed after the last write? */
  isClosed = false;
  /** Counts removals of entries. A read that sees it change may have read other data. */
  cuts = 0;

  /** `false` when the entry can't be the next one. */
  tryAdd(logId: LogId, segment: number, offset: number): boolean {
    this.isClosed = false;
    if (!this.outline.tryAdd(logId)) {
      return false;
    }
    this.places.add(logId.index, segment, offset);
    return true;
  }

  apply(change: LogChange): void {
    this.isClosed = change.type === 'closed';
    switch (change.type) {
      case 'identity':
        this.identity = change.identity;
        return;
      case 'hard-state':
        this.hardState = change.hardState;
        return;
      case 'committed':
        this.committed = change.committed;
        return;
      case 'purge':
        this.outline.purge(change.upTo);
        this.#cut();
        return;
      case 'truncate':
        this.outline.truncate(change.fromIndex);
        this.#cut();
        return;
      case 'contents':
        this.outline = change.outline;
        this.places = new LogPlaces(change.places);
        return;
      case 'closed':
        return;
    }
  }

  /** The image as changes. Each segment begins with them, so that older ones can be dropped. */
  summary(): readonly LogChange[] {
    const { identity, hardState, committed, outline, places } = this;
    return [
      ...(identity === null ? [] : [{ type: 'identity', identity } as const]),
      { type: 'hard-state', hardState },
      { type: 'committed', committed },
      { type: 'contents', outline, places: places.all },
    ];
  }

  #cut(): void {
    const { last, lastPurged } = this.outline;
    this.places.truncate(last.index === lastPurged.index ? 0 : last.index + 1);
    this.places.purge(lastPurged.index + 1);
    this.cuts += 1;
  }
}
