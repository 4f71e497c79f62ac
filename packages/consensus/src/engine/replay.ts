/** Applies at start what is known to be committed, so that it is read from the log only once. */

import { Applier } from '../apply/applier.ts';
import { ApplyQueue } from '../apply/apply-queue.ts';
import { entryBytes } from '../core/entry.ts';
import type { LogId } from '../core/ids.ts';
import type { LogStore } from '../ports/log-store.ts';
import type { StoredSnapshot } from '../ports/snapshot-store.ts';
import { type OnTheWayParts, SnapshotsOnTheWay } from '../snapshot/snapshots-on-the-way.ts';
import type { StartReport } from './start-progress.ts';

export interface ReplayParts extends OnTheWayParts {
  readonly logStore: LogStore;
  readonly report: StartReport;
}

export interface Replayed {
  /** The newest one that was built on the way; `null` when there was no need for any. */
  readonly snapshot: StoredSnapshot | null;
  /** What was read of the log and is in no such snapshot, roughly. */
  readonly logBytes: number;
}

/** Applies the entries from behind the applied one up to `upTo`, which the log holds. The log is durable by now. */
export async function replay(parts: ReplayParts, upTo: LogId): Promise<Replayed> {
  const { stateMachine, report } = parts;
  let logBytes = 0;
  const first = stateMachine.applied().lastApplied;
  const failures: unknown[] = [];
  const snapshots = new SnapshotsOnTheWay(parts, first, (error) => {
    failures.push(error);
    applier.hold();
  });
  const applier = new Applier(
    {
      ...parts,
      logStore: {
        read: async (fromIndex, toIndex, maxBytes) => {
          const entries = await parts.logStore.read(fromIndex, toIndex, maxBytes);
          for (const entry of entries) {
            logBytes += entryBytes(entry);
          }
          return entries;
        },
      },
      cache: { slice: () => null },
      keep: (_logId, response) => response,
      snapshots: () => ({ nextIndex: Number.POSITIVE_INFINITY, barrier: snapshots.building }),
      onResult: () => undefined,
      onApplied: ({ index }) => {
        snapshots.onApplied();
        report.note({ step: 'replay', done: index - first.index, total: upTo.index - first.index });
      },
      onFailure: (error) => failures.push(error),
    },
    new ApplyQueue({ stateMachine, log: { durableIndex: upTo.index } }, first),
  );
  applier.commit(upTo.index);
  await applier.whenQuiet();
  await snapshots.stop();
  if (failures.length > 0) {
    throw failures[0];
  }
  const snapshot = snapshots.last;
  return { snapshot, logBytes: snapshot === null ? logBytes : 0 };
}
