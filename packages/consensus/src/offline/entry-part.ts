/** Splits an entry. That is safe only for the log of a new cluster, because no other node has the whole entry. */
import { encodeBatch, requestsOf, tagOf } from '../codec/batch.ts';
import { type Entry, lastIndexOf, normalEntry } from '../core/entry.ts';
import { type LogIndex, logId } from '../core/ids.ts';

/** Returns the part of `entry` that lies in `[fromIndex, toIndex)` as an entry of its own; nothing if it is empty. */
export function entryPart(entry: Entry, fromIndex: LogIndex, toIndex: LogIndex): readonly Entry[] {
  const { term, index } = entry.logId;
  const start = Math.max(fromIndex, index);
  const count = Math.min(toIndex, lastIndexOf(entry) + 1) - start;
  if (count <= 0) {
    return [];
  }
  if (count === entry.count) {
    return [entry];
  }
  const requests = requestsOf(entry.payload, entry.count).slice(start - index, start - index + count);
  return [normalEntry(logId(term, start), entry.timeMs, encodeBatch(tagOf(entry.payload), requests), count)];
}
