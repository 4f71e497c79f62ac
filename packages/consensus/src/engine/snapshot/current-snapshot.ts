/** Finds or builds the snapshot that a remote backup of a node or a group reads. */

import { abortable } from '../../base/abort.ts';
import type { SnapshotReader } from '../../base/ports/snapshot-store.ts';
import { IN_PLACE_FORMAT } from '../../base/ports/state-machine.ts';
import type { LogId } from '../../core/ids.ts';

/**
 * The maximum number of builds. The first may have begun before the call, and so lack entries. The second may be
 * discarded because a snapshot arrives from a leader. That leaves a third.
 */
const BUILDS_MAX = 3;

/** What `openCurrentSnapshot` needs of a node. */
export interface SnapshotOwner {
  readonly appliedLogId: LogId;
  assertRunning(): void;
  openSnapshot(): Promise<SnapshotReader | null>;
  rebuildSnapshot(): Promise<unknown>;
}

/**
 * Opens a stored snapshot that includes all entries applied before the call, and builds one if necessary. The caller must
 * close it. Resolves with `'in-place'` if the snapshots hold only a log position, and with `'unavailable'` if no build has
 * produced one.
 * @throws the signal's reason, and the errors of a build
 */
export async function openCurrentSnapshot(
  owner: SnapshotOwner,
  signal: AbortSignal | undefined,
): Promise<SnapshotReader | 'in-place' | 'unavailable'> {
  const { index } = owner.appliedLogId;
  for (let buildCount = 0; ; buildCount += 1) {
    owner.assertRunning();
    const reader = await owner.openSnapshot();
    const holdsOnlyPosition = reader?.snapshot.codecId.endsWith(IN_PLACE_FORMAT) === true;
    if (reader !== null && !holdsOnlyPosition && reader.snapshot.meta.lastLogId.index >= index) {
      return reader;
    }
    await reader?.close();
    if (holdsOnlyPosition || buildCount === BUILDS_MAX) {
      return holdsOnlyPosition ? 'in-place' : 'unavailable';
    }
    await abortable(owner.rebuildSnapshot(), signal);
  }
}
