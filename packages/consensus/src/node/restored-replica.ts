/** Fills the stores of a new replica from a backup, as `restoreBackup` does for a node. */

import type { Environment } from '../base/environment.ts';
import { CorruptionError } from '../base/errors.ts';
import type { NodeStorage } from '../base/ports/node-storage.ts';
import type { SnapshotWriter, StoredSnapshot } from '../base/ports/snapshot-store.ts';
import { encodeBatch, NO_TAG } from '../codec/batch.ts';
import { encodeRecovery } from '../codec/session-bytes.ts';
import { normalEntry } from '../core/entry.ts';
import { firstMembership } from '../core/handler/change-membership.ts';
import { INITIAL_HARD_STATE } from '../core/hard-state.ts';
import { logId, type NodeId } from '../core/ids.ts';
import type { BasicNode } from '../core/membership/membership.ts';
import type { SnapshotMeta } from '../core/message.ts';

/** The snapshot from which a replica is restored. */
export interface ReplicaSource extends Omit<SnapshotMeta, 'membership'>, Omit<StoredSnapshot, 'meta'> {
  readonly voters: ReadonlyMap<NodeId, BasicNode>;
  /** Writes the bytes of the snapshot. */
  readonly fill: (writer: Pick<SnapshotWriter, 'write' | 'offsetBytes'>) => Promise<void>;
}

const MICROSECONDS_PER_MS = 1000;

/**
 * Writes the snapshot, and a recovery entry after it. At its first start, the replica then moves its log to the time in
 * microseconds, so that no index or term of the group that was backed up is used again. See `BumpOptions`.
 * @throws CorruptionError if the bytes do not match the snapshot's size and checksum
 */
export async function writeRestoredReplica(
  { logStore, snapshotStore }: NodeStorage,
  { nodeId, config, clock, random }: Environment,
  { id, lastLogId, lastTimeMs, codecId, sizeBytes, checksum, voters, fill }: ReplicaSource,
): Promise<void> {
  const { clusterName, storageTimeoutMs } = config;
  const { identity } = await logStore.open({ nodeId, clusterName, newInstanceId: random.uniqueId(), storageTimeoutMs });
  try {
    await snapshotStore.open(identity, { storageTimeoutMs });
    const membership = { logId: lastLogId, membership: firstMembership(voters) };
    const writer = await snapshotStore.create({ id, lastLogId, lastTimeMs, membership }, codecId);
    try {
      await fill(writer);
      if (writer.offsetBytes !== sizeBytes || writer.checksum !== checksum) {
        throw new CorruptionError('the snapshot that was received does not match its size and checksum');
      }
      await writer.publish();
    } finally {
      await writer.close({ keep: false });
    }
    const timeMs = Math.floor(Math.max(clock.wallMs(), lastTimeMs));
    const recoveryId = logId(Math.max(lastLogId.term, timeMs) + 1, lastLogId.index + 1);
    const bumpIndex = Math.max(timeMs * MICROSECONDS_PER_MS, recoveryId.index + 1);
    await logStore.saveHardState({ ...INITIAL_HARD_STATE, term: recoveryId.term });
    await logStore.purge(lastLogId);
    const payload = encodeBatch(NO_TAG, [encodeRecovery(bumpIndex)]);
    await logStore.append([normalEntry(recoveryId, Math.max(timeMs, lastTimeMs), payload)]);
  } finally {
    // This closes the snapshot store too.
    await logStore.close();
  }
}
