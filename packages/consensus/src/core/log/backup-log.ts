/** Decides how much of the log is kept so that it continues the last backup (`maxLogBytesSinceBackup`). */
import type { LogIndex } from '../ids.ts';
import type { LogSizes, RangeSize } from './log-sizes.ts';

/** Sizes are recorded for ranges of about this share of the limit, but of at least `RANGE_BYTES_MIN`. */
const RANGE_SHARE = 1 / 256;
const RANGE_BYTES_MIN = 1024;

/** It has sizes of its own, because `LogSizes` forgets all but the most recent entries. */
export class BackupLog {
  /**
   * The last entry of this node's last backup. It need not survive a restart: with 0, all that the log still has is
   * kept, within the limit.
   */
  #backupIndex: LogIndex = 0;
  readonly #maxBytes: number;
  /** Consecutive ranges of the entries that were stored at the start, or have been applied since. */
  #ranges: RangeSize[];

  constructor(maxBytes: number, stored: readonly RangeSize[] = []) {
    this.#maxBytes = maxBytes;
    this.#ranges = [...stored];
  }

  /** Records the sizes of the entries up to `lastIndex`, while `sizes` still has them. */
  onApplied(lastIndex: LogIndex, sizes: LogSizes): void {
    const last = this.#ranges.at(-1);
    const fromIndex = (last?.lastIndex ?? 0) + 1;
    if (lastIndex < fromIndex) {
      return;
    }
    let sizeBytes = sizes.knownBytesBetween(fromIndex, lastIndex + 1);
    if (last !== undefined && last.sizeBytes + sizeBytes <= Math.max(RANGE_BYTES_MIN, RANGE_SHARE * this.#maxBytes)) {
      sizeBytes += last.sizeBytes;
      this.#ranges.pop();
    }
    this.#ranges.push({ lastIndex, sizeBytes });
  }

  onBackedUp(index: LogIndex): void {
    this.#backupIndex = Math.max(this.#backupIndex, index);
  }

  onPurged(upToIndex: LogIndex): void {
    this.#ranges = this.#ranges.filter(({ lastIndex }) => lastIndex > upToIndex);
  }

  /** Returns the first index to keep, so that the entries up to the snapshot fit both the limit and `roomBytes`. */
  firstToKeep(snapshotIndex: LogIndex, roomBytes: number): LogIndex {
    let leftBytes = Math.min(this.#maxBytes, roomBytes);
    for (const { lastIndex, sizeBytes } of this.#ranges.toReversed()) {
      leftBytes -= lastIndex <= snapshotIndex ? sizeBytes : 0;
      if (leftBytes < 0) {
        return Math.max(this.#backupIndex, lastIndex) + 1;
      }
    }
    return this.#backupIndex + 1;
  }
}
