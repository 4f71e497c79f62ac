/** What the walk through a log leaves behind: enough to know what a node would make of it. */
import type { Entry } from '../core/entry.ts';
import { type LogId, type LogIndex, logId } from '../core/ids.ts';
import type { StoredMembership } from '../core/membership/membership.ts';
import type { StorageIssue } from './finding.ts';
import type { LogVisitor } from './walk-log.ts';

export class LogTail implements LogVisitor {
  readonly memberships: StoredMembership[] = [];
  /** Of the last entry. */
  lastTimeMs = 0;
  entryCount = 0;
  readonly #onFinding: (finding: StorageIssue) => void;
  #lastLogId: LogId;
  /** The first entry of each term. */
  readonly #boundaries: LogId[] = [];

  constructor(lastPurged: LogId, onFinding: (finding: StorageIssue) => void) {
    this.#lastLogId = lastPurged;
    this.#onFinding = onFinding;
  }

  /** The last entry that can be read, or the last purged one. */
  get lastLogId(): LogId {
    return this.#lastLogId;
  }

  onEntry({ logId: id, timeMs, membership }: Entry): void {
    if (this.#boundaries.at(-1)?.term !== id.term) {
      this.#boundaries.push(id);
    }
    this.#lastLogId = id;
    this.lastTimeMs = timeMs;
    this.entryCount += 1;
    if (membership !== null) {
      this.memberships.push({ logId: id, membership });
    }
  }

  onFinding(finding: StorageIssue): void {
    this.#onFinding(finding);
  }

  /** `null` when it was not read. */
  logIdAt(index: LogIndex): LogId | null {
    const boundary = this.#boundaries.findLast((first) => first.index <= index);
    return boundary === undefined || index > this.#lastLogId.index ? null : logId(boundary.term, index);
  }
}
