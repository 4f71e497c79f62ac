/** Tracks which writes to one disk are durable and which are in flight, across process restarts. */

import type { LogStoreState } from '../../../packages/consensus/src/base/ports/log-store.ts';
import { compareLogIds, type LogIndex } from '../../../packages/consensus/src/core/ids.ts';
import { LogImage, type LogWrite } from './log-image.ts';

export class LogJournal {
  /** The log with all issued writes applied. */
  #issued = new LogImage();
  /** The log with only the acknowledged writes applied. */
  #durable = new LogImage();
  #pending: LogWrite[] = [];
  #hasLostTail = false;
  #purgedIndex: LogIndex = 0;

  get issued(): LogImage {
    return this.#issued;
  }

  get durable(): LogImage {
    return this.#durable;
  }

  /** The store's last purged index. `durable` can have a higher one, if a purge was lost and the log could not be read. */
  get purgedIndex(): LogIndex {
    return this.#purgedIndex;
  }

  get hasLostTail(): boolean {
    return this.#hasLostTail;
  }

  copy(): LogJournal {
    const copy = new LogJournal();
    copy.#issued = this.#issued.copy();
    copy.#durable = this.#durable.copy();
    copy.#pending = [...this.#pending];
    copy.#purgedIndex = this.#purgedIndex;
    return copy;
  }

  /** Records that the tail was corrupted. The next process may find fewer entries, but must mark the loss. */
  loseTail(): void {
    this.#hasLostTail = true;
  }

  issue(write: LogWrite): void {
    this.#issued.apply(write);
    this.#pending.push(write);
  }

  /** Records that the store acknowledged this write, and therefore all earlier ones. */
  finish(write: LogWrite): void {
    const count = this.#pending.indexOf(write) + 1;
    for (const done of this.#pending.splice(0, count)) {
      this.#durable.apply(done);
      if (done.type === 'purge') {
        this.#purgedIndex = Math.max(this.#purgedIndex, done.upTo.index);
      }
    }
  }

  /**
   * Records that the store was reopened. Returns true if it holds all durable writes followed by a prefix of the
   * in-flight ones. Entries that cannot be read are assumed to be intact.
   */
  reopen({ hardState, lastPurged, lastLogId }: LogStoreState, found: LogImage | null): boolean {
    const expected = this.#durable.copy();
    const isExplained = (): boolean =>
      found === null ? expected.endsAs({ hardState, lastPurged, lastLogId }) : expected.equals(found);
    const pending = this.#pending;
    this.#pending = [];
    for (const write of pending) {
      if (isExplained()) {
        break;
      }
      expected.apply(write);
    }
    const result = isExplained() || (this.#hasLostTail && this.#isLossMarked({ hardState, lastLogId }, pending));
    // If a read failed, only the end of the log is known, so the next start may still reveal a lost purge.
    this.#hasLostTail &&= found === null;
    this.#durable = (found ?? expected).copy();
    this.#durable.apply({ type: 'truncate', fromIndex: lastLogId.index + 1 });
    this.#durable.apply({ type: 'hard-state', hardState });
    this.#issued = this.#durable.copy();
    this.#purgedIndex = lastPurged.index;
    return result;
  }

  /** The term and vote must have survived, and the loss mark must cover every entry that is missing. */
  #isLossMarked(
    { hardState, lastLogId }: Pick<LogStoreState, 'hardState' | 'lastLogId'>,
    pending: readonly LogWrite[],
  ): boolean {
    const { term, votedFor } = this.#durable.hardState;
    const isVoteKept =
      hardState.term > term || (hardState.term === term && (votedFor ?? hardState.votedFor) === hardState.votedFor);
    // An entry that was being replaced need not be covered.
    const required = this.#durable.copy();
    for (const write of pending.filter(({ type }) => type === 'truncate')) {
      required.apply(write);
    }
    const isCovered = [lastLogId, hardState.lostUpTo ?? lastLogId].some(
      (id) => compareLogIds(id, required.lastLogId) >= 0,
    );
    return isVoteKept && (isCovered || term === 0);
  }

  describe(): string {
    return `durable ${this.#durable.describe()}, issued ${this.#issued.describe()}, ${this.#pending.length} writes in flight`;
  }
}
