/**
 * Completes `restoreBackup` or `recoverQuorum` at the node's first start: moves the log to the index that the recovery
 * chose, and compacts everything before it, like etcd's `--bump-revision --mark-compacted`.
 *
 * ```text
 *   after the recovery   ... 41 request | 42 membership | 43 recovery { bumpIndex: N }
 *   applied              ... 41         | 42            | 43                           | N blank
 *   after the start      snapshot at N, empty log; the next entry is N + 1
 * ```
 *
 * The offline tools cannot do this themselves, because it takes the application's state machine. The recovery entry stays
 * last in the log until the final step, so a start that is interrupted at any point is completed by the next one.
 */
import { bumpIndexIn } from '../apply/session-bytes.ts';
import { blankEntry } from '../core/entry.ts';
import { isSameLogId, type LogId } from '../core/ids.ts';
import type { LogStoreState } from '../ports/log-store.ts';
import type { StoredSnapshot } from '../ports/snapshot-store.ts';
import { SnapshotsOnTheWay } from '../snapshot/snapshots-on-the-way.ts';
import { type ReplayParts, replay } from './replay.ts';

/** The log and the newest snapshot. */
export interface Stored {
  readonly logState: LogStoreState;
  readonly snapshot: StoredSnapshot | null;
}

/** Returns `stored` unchanged unless the log ends with a recovery entry. The state is restored already. */
export async function bumpIndexAfterRecovery(parts: ReplayParts, stored: Stored): Promise<Stored> {
  const { logStore, stateMachine } = parts;
  const { lastPurged, lastLogId } = stored.logState;
  const [last] = lastLogId.index > lastPurged.index ? await logStore.read(lastLogId.index, lastLogId.index + 1, 1) : [];
  const index = last === undefined ? null : bumpIndexIn(last.payload);
  if (last === undefined || index === null) {
    return stored;
  }
  const bumped = { term: lastLogId.term, index };
  const { lastApplied } = stateMachine.applied();
  if (!isSameLogId(lastApplied, bumped)) {
    if (!(await isInLog(parts, lastApplied, stored.logState))) {
      // The state does not belong to this log. The caller reports that.
      return stored;
    }
    await replay(parts, lastLogId);
    await stateMachine.apply([blankEntry(bumped, last.timeMs)]);
  }
  const snapshot = await persistState(parts, bumped, stored.snapshot);
  await logStore.purge(bumped);
  return { logState: { ...stored.logState, lastPurged: bumped, lastLogId: bumped }, snapshot };
}

async function isInLog(
  { logStore }: ReplayParts,
  id: LogId,
  { lastPurged, lastLogId }: LogStoreState,
): Promise<boolean> {
  if (id.index <= lastPurged.index || id.index > lastLogId.index) {
    return isSameLogId(id, lastPurged);
  }
  const [entry] = await logStore.read(id.index, id.index + 1, 1);
  return entry !== undefined && isSameLogId(id, entry.logId);
}

/** Makes the state at `applied` durable without the log. Returns the newest snapshot. */
async function persistState(
  parts: ReplayParts,
  applied: LogId,
  newest: StoredSnapshot | null,
): Promise<StoredSnapshot | null> {
  if (parts.stateMachine.syncInPlace !== undefined) {
    await parts.stateMachine.syncInPlace();
    return newest;
  }
  if (newest !== null && isSameLogId(newest.meta.lastLogId, applied)) {
    return newest;
  }
  // A failure of the store also rejects the build, which fails the start.
  return await new SnapshotsOnTheWay(parts, applied, () => undefined).build();
}
