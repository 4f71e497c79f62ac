/** Opens the two stores of a shared log, checks that they belong together, and replays the journal into memory. */

import type { NodeId } from 'zlayer-consensus';
import { CorruptionError, IdentityError } from 'zlayer-consensus';
import type { Clock, FileSystem, LogStore, LogStoreState, StoreOptions, Timers } from 'zlayer-consensus/ports';
import { CORRUPTION_HINT } from 'zlayer-consensus/toolkit';
import { Archive } from './archive.ts';
import { type GroupId, LOST } from './group-image.ts';
import { GroupTable } from './group-table.ts';
import { HostLoss } from './host-loss.ts';
import { Journal } from './journal.ts';
import type { LargeSnapshots } from './large-snapshots.ts';

/** The unopened stores of a shared log, which closes them when it is closed or fails to open. */
export interface SharedLogStores {
  /** The journal, to which every write of every group goes first. */
  readonly log: LogStore;
  /** The archive, to which entries and small snapshots move from the journal, in blocks of one group each. */
  readonly archive: LogStore;
  readonly largeSnapshots: LargeSnapshots;
  /** Where the states of replicas are saved before they are replaced. Absent on a host without a data directory. */
  readonly backups?: { readonly fileSystem: FileSystem; readonly directory: string };
}

/** The options of a shared log, other than where it is stored. */
export interface SharedLogOptions extends StoreOptions {
  readonly nodeId: NodeId;
  readonly clusterName: string;
  /** The instance ID to record if the stores are new. */
  readonly newInstanceId: string;
  readonly clock: Clock;
  readonly timers: Timers;
  /** Called once if a write fails after the log was opened. All later writes fail, so the host must stop. */
  readonly onFailure: (error: unknown) => void;
  /**
   * The journal is compacted whenever this many bytes have been written to it. The minimum is 1024. The value limits
   * the entries that are kept in memory, and how much a start must replay. Default 4 MiB.
   */
  readonly checkpointBytes?: number | undefined;
}

export interface RecoveredSharedLog {
  readonly instanceId: string;
  readonly warnings: readonly string[];
  readonly journal: Journal;
  readonly archive: Archive;
  /** What is stored for each group, and where. */
  readonly table: GroupTable;
  /** Tracks lost writes, and the *stamp*: a counter that reveals a rollback of the log to an older copy. */
  readonly loss: HostLoss;
}

/** @throws CorruptionError, IdentityError or StorageError; the caller must close the stores */
export async function recoverSharedLog(options: SharedLogStores & SharedLogOptions): Promise<RecoveredSharedLog> {
  const { nodeId, clusterName, newInstanceId, storageTimeoutMs, onCleanupFailure, timers } = options;
  // A store can report a failure in the background before the journal exists. The promise keeps it until then.
  const storeFailure = Promise.withResolvers<unknown>();
  const common = { nodeId, storageTimeoutMs, onCleanupFailure, onFailure: storeFailure.resolve };
  const state = await options.log.open({ ...common, clusterName, newInstanceId });
  const { instanceId } = state.identity;
  // The archive gets a different cluster name, so that opening fails if the two stores were swapped.
  const archiveName = `${clusterName} (archive)`;
  const archiveState = await options.archive.open({ ...common, clusterName: archiveName, newInstanceId: instanceId });
  checkPair(state, archiveState);

  // During recovery, a failure makes this function throw, so `options.onFailure` is called only for later ones.
  let isRecovered = false;
  const onFailure = (error: unknown): void => {
    if (isRecovered) {
      options.onFailure(error);
    }
  };
  const journal = new Journal({ store: options.log, state, timers, onFailure });
  void storeFailure.promise.then((error) => journal.fail(error));
  const table = new GroupTable(journal);
  const loss = new HostLoss(journal, nodeId, state.hardState);
  await journal.replay((group, record) =>
    record.type === 'loss' || record.type === 'stamp' ? loss.replay(record) : table.replay(group, record),
  );
  table.finishReplay();

  const archive = new Archive(options.archive, archiveState);
  const warnings = [state.warning, archiveState.warning].filter((warning) => warning !== undefined);
  const recovered = { instanceId, warnings, journal, archive, table, loss };
  await recordLostBlocks(recovered, archiveState);
  await loss.recover();
  await removeUnusedSnapshots(recovered, options);
  journal.checkUsable('open');
  isRecovered = true;
  return recovered;
}

function checkPair(log: LogStoreState, archive: LogStoreState): void {
  const journalId = log.identity.instanceId;
  const archiveId = archive.identity.instanceId;
  if (journalId !== archiveId) {
    const problem = `the archive belongs to store ${archiveId}, but the shared log is store ${journalId}`;
    throw new IdentityError(`${problem}: put the right one back, or ${CORRUPTION_HINT}`);
  }
  if (log.lastLogId.index === 0 && archive.lastLogId.index > 0) {
    throw new CorruptionError(`the shared log is empty, but its archive is not: put it back, or ${CORRUPTION_HINT}`);
  }
}

/**
 * Marks as `LOST` the blocks that groups refer to, but that the archive no longer has. Suppose that a group's block was
 * at position 90, and the archive now ends at 80. The archive will reuse position 90, so without the mark the group
 * would later read a different block there.
 */
async function recordLostBlocks({ journal, archive, table }: RecoveredSharedLog, state: LogStoreState): Promise<void> {
  const lost: { group: GroupId; position: number }[] = [];
  for (const group of [...table.ids()]) {
    for (const { position } of table.get(group)?.blocks() ?? []) {
      if (position !== LOST && !archive.has(position)) {
        lost.push({ group, position });
      }
    }
  }
  if (lost.length === 0) {
    return;
  }
  if (state.lastLogId.index === 0) {
    throw new CorruptionError(`the archive of the shared log is missing: put it back, or ${CORRUPTION_HINT}`);
  }
  for (const { group, position } of lost) {
    table.change(group, { type: 'move', from: position, to: LOST });
  }
  // A restart may discard the journal's last write. `seal` syncs, and adds an empty write to protect these records.
  await journal.seal();
}

/** Removes the large snapshots that no group refers to, which a crash may have left behind. */
async function removeUnusedSnapshots(
  { journal, table }: RecoveredSharedLog,
  { largeSnapshots, onCleanupFailure }: SharedLogStores & SharedLogOptions,
): Promise<void> {
  const unused = (await largeSnapshots.list()).filter((group) => table.get(group)?.head.snapshot?.type !== 'large');
  if (unused.length > 0) {
    // Seals first, so that a restart cannot discard the record that made a snapshot unused, and need it again.
    await journal.seal();
  }
  for (const group of unused) {
    await largeSnapshots.remove(group).catch((error: unknown) => onCleanupFailure?.(error));
  }
}
