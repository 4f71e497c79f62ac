/**
 * Decides what a replica must save. A replica saves before it hibernates, stops or is erased. It also saves after its
 * request version has changed.
 *
 * A state is *disputed* if it was found to differ from the states of other replicas. A *split* is a dispute in which no
 * majority agrees. The *verdict* records whether a state is disputed. *Unsaved* requests are applied, but only in
 * memory, and no snapshot covers them.
 */

import { CorruptionError } from 'zlayer-consensus';
import type { Environment } from 'zlayer-consensus/extension';
import type { SnapshotReader } from 'zlayer-consensus/ports';
import { isDisputed, mayOverwrite, recordOf, standingOf, TRUSTED, type Verdict } from 'zlayer-consensus/toolkit';
import type { GroupId, SharedLog } from '../log/shared-log.ts';
import type { Replica } from './replica.ts';

/**
 * A replica that hibernates builds a snapshot if more entries than this follow its last snapshot, which bounds the
 * replay when it wakes. The constant also caps `maxInSnapshotLogToKeep`, the number of entries that stay in the log
 * although a snapshot covers them.
 */
export const HIBERNATED_ENTRIES_MAX = 64;

/** A replica whose log exceeds this size replaces the whole log with a snapshot when it hibernates. */
const HIBERNATED_LOG_BYTES_MAX = 32 * 1024;

/**
 * The reason for saving. `no-leader` means that the replica is about to stop, because its group has no leader.
 * `version` means that its request version may have changed.
 */
export type Occasion = 'hibernation' | 'no-leader' | 'version' | 'erasure';

/** What is known of a replica. */
export interface SaveFacts {
  readonly verdict: Verdict;
  readonly logBytes: number;
  /** The facts that only a running replica has; `null` unless the replica is awake. */
  readonly awake: {
    readonly entriesSinceSnapshot: number;
    readonly hasChecksum: boolean;
    readonly hasUnsavedRequests: boolean;
    /** True if the replica has already tried to save its unsaved requests on the occasion `no-leader`. */
    readonly hasTriedToSave: boolean;
    /** True if the replica's request version is newer than the version that the shared log has recorded. */
    readonly hasNewVersion: boolean;
  } | null;
}

export interface SavePlan {
  readonly snapshot: boolean;
  /** Removes all entries that the snapshot covers. */
  readonly purge: boolean;
  /** Writes the stored snapshot and the entries after it to a backup. */
  readonly backup: boolean;
}

const NOTHING: SavePlan = { snapshot: false, purge: false, backup: false };

export function whatToSave({ verdict, logBytes, awake }: SaveFacts, occasion: Occasion): SavePlan {
  switch (occasion) {
    case 'erasure': {
      // A disputed state is backed up, because it may be the only correct one. A snapshot is built first, so that
      // restoring the backup does not have to apply requests again.
      const needsBackup = !mayOverwrite(verdict, null);
      return { ...NOTHING, snapshot: awake !== null && isDisputed(verdict), backup: needsBackup };
    }
    case 'hibernation': {
      if (awake === null) {
        return NOTHING;
      }
      const isLarge = logBytes > HIBERNATED_LOG_BYTES_MAX;
      const isLong = awake.entriesSinceSnapshot > HIBERNATED_ENTRIES_MAX;
      return {
        ...NOTHING,
        snapshot: isLong || isLarge || isDisputed(verdict) || awake.hasUnsavedRequests,
        // Suppose that C is down while A and B apply requests, and returns with newer code. After a purge, C copies the
        // snapshot, instead of applying the old requests with that code. But if A and B differ (a split), C must break
        // the tie, and a copy of A's state would not count. So a small log is then kept for C to apply.
        purge: isLarge || (awake.hasChecksum && standingOf(verdict) !== 'split'),
      };
    }
    case 'no-leader':
      return { ...NOTHING, snapshot: awake?.hasUnsavedRequests === true && !awake.hasTriedToSave };
    case 'version':
      // The entries of the old request version are purged. Otherwise they would be sent to a new replica, whose release
      // may no longer support that version.
      return awake?.hasNewVersion === true ? { ...NOTHING, snapshot: true, purge: true } : NOTHING;
  }
}

/** Collects the facts about a replica, and calls `whatToSave`. `replica` is `null` unless the replica is awake. */
export function savePlanOf(log: SharedLog, group: GroupId, replica: Replica | null, occasion: Occasion): SavePlan {
  const { verdict = TRUSTED, logBytes = 0, version: savedVersion } = log.summary(group) ?? {};
  if (replica === null) {
    return whatToSave({ verdict, logBytes, awake: null }, occasion);
  }
  const { handle } = replica;
  const awake = {
    entriesSinceSnapshot: handle.status.last.index - handle.status.snapshot.index,
    hasChecksum: handle.hasChecksum,
    hasUnsavedRequests: handle.hasUnsavedRequests,
    hasTriedToSave: replica.hasTriedToSave,
    hasNewVersion: savedVersion !== undefined && handle.requestVersion > savedVersion,
  };
  return whatToSave({ verdict, logBytes, awake }, occasion);
}

/** Builds a snapshot if the plan asks for one, and then purges the log if the plan asks for that. */
export async function compact(handle: Replica['handle'], { snapshot, purge }: SavePlan): Promise<void> {
  if (snapshot) {
    // The error is ignored here, because the replica reports it as an event. The replica's next start then replays the
    // log, and checks the result.
    await handle.buildSnapshot().catch(() => undefined);
  }
  if (purge) {
    handle.purgeLog();
  }
}

/**
 * Calls `save` with the snapshot of a stopped replica and the encoded entries that follow it. If the replica is
 * corrupt, this function logs an error instead of throwing.
 */
export async function saveStoredReplica(
  { nodeId, config, logger }: Environment,
  log: SharedLog,
  group: GroupId,
  save: (reader: SnapshotReader | null, tail: Uint8Array) => Promise<string>,
): Promise<void> {
  const instanceId = log.summary(group)?.instanceId ?? '';
  const { logStore, snapshotStore } = log.storage(group, { instanceId, clusterId: null, firstEntry: null });
  let reader: SnapshotReader | null = null;
  try {
    const stored = await logStore.open({ nodeId, clusterName: config.clusterName, newInstanceId: instanceId });
    await snapshotStore.open(stored.identity);
    reader = await snapshotStore.latest();
    const tail: Uint8Array[] = [];
    const snapshotIndex = reader?.snapshot.meta.lastLogId.index ?? 0;
    let index = snapshotIndex + 1;
    while (index <= stored.lastLogId.index) {
      const entries = await logStore.read(index, stored.lastLogId.index + 1, Number.MAX_SAFE_INTEGER);
      if (entries[0]?.logId.index !== index) {
        throw new CorruptionError(`the log of group ${group} does not continue from its snapshot`);
      }
      tail.push(Buffer.concat(entries.map((entry) => recordOf(entry))));
      // An entry that batches several requests occupies `count` indexes.
      index += entries.reduce((sum, { count }) => sum + count, 0);
    }
    const location = await save(reader, Buffer.concat(tail));
    logger.warn({ nodeId, location }, `saved the state of group ${group} as ${location} before erasing its replica`);
  } catch (error) {
    if (!(error instanceof CorruptionError)) {
      throw error;
    }
    logger.error(
      { nodeId, error },
      `erasing the replica of group ${group}, whose state is corrupt and cannot be saved`,
    );
  } finally {
    await reader?.close();
    await logStore.close();
  }
}
