/** Discards a log that a snapshot or the state has superseded. */

import type { LogStore } from '../base/ports/log-store.ts';
import type { LogId } from '../core/ids.ts';

/**
 * Removes all entries, so that the log continues after `last`. The entries after `last` are removed first: if the node
 * stops between the two writes, they must not appear to follow `last`.
 */
export async function discardLogTo(logStore: LogStore, last: LogId): Promise<void> {
  // Entries are truncated whole. The entry that contains the next index may begin earlier, so look up its start.
  const [next] = await logStore.read(last.index + 1, last.index + 2, 1);
  await logStore.truncate(next?.logId.index ?? last.index + 1);
  await logStore.purge(last);
}
