/** Leaves an entry out of a log: a blank one takes its place, so that all others keep theirs. */

import { CorruptionError } from '../base/errors.ts';
import { blankEntry, type Entry } from '../core/entry.ts';
import type { LogId, LogIndex } from '../core/ids.ts';
import type { LogView } from '../storage/wal/log-view.ts';
import type { LogWrite } from '../storage/wal/log-writer.ts';
import { findingText } from './finding.ts';
import type { StorageSurvey } from './survey.ts';
import { walkLog } from './walk-log.ts';
import type { Work } from './work.ts';

/** An entry that is left out, since no node can apply it. */
export interface SkippedEntry {
  readonly logId: LogId;
  /** When it was appended, as the leader's clock had it. */
  readonly timeMs: number;
  /** The request, as the codec made it. */
  readonly payload: Uint8Array;
}

/** @internal */
export interface Skip {
  readonly entry: SkippedEntry;
  readonly writes: readonly LogWrite[];
}

/**
 * The log can only be added to: all from that entry on is written anew behind its end.
 * @throws RangeError when there is no request at that index which the node is still to apply
 * @internal
 */
export async function planSkip(
  { view, work }: { readonly view: LogView; readonly work: Work },
  { covered, end, isLogSuperseded }: StorageSurvey,
  index: LogIndex,
): Promise<Skip> {
  if (index <= covered.index) {
    throw new RangeError(
      `entry ${index} can't be left out: snapshot or state hold what it did, up to ${covered.index}`,
    );
  }
  const entries: Entry[] = [];
  await walkLog(
    { view, fromIndex: index, work },
    {
      onEntry: (entry) => void entries.push(entry),
      onFinding: (finding) => {
        throw new CorruptionError(findingText(finding));
      },
    },
  );
  const [entry, ...rest] = entries;
  if (entry === undefined || isLogSuperseded) {
    throw new RangeError(`entry ${index} can't be left out: the log ends at ${end.index}`);
  }
  const { logId, kind, timeMs, payload } = entry;
  if (kind !== 'normal') {
    throw new RangeError(`entry ${index} can't be left out: it is no request, but a ${kind} entry`);
  }
  return {
    entry: { logId, timeMs, payload },
    writes: [
      { type: 'truncate', fromIndex: index },
      { type: 'append', entries: [blankEntry(logId, timeMs), ...rest] },
    ],
  };
}
