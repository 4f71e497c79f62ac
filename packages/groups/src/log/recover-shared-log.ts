/** Opens the stores under a shared log, checks that they belong together, and rebuilds the index from the journal. */

import type { NodeId } from 'zlayer-consensus';
import { CorruptionError, IdentityError } from 'zlayer-consensus';
import type { Clock, FileSystem, LogStore, LogStoreState, StoreOptions, Timers } from 'zlayer-consensus/ports';
import { CORRUPTION_HINT } from 'zlayer-consensus/toolkit';
import { Archive } from './archive.ts';
import { LOST } from './group-image.ts';
import { GroupTable } from './group-table.ts';
import { HostLoss } from './host-loss.ts';
import { Journal } from './journal.ts';
import type { LargeSnapshots } from './large-snapshots.ts';

/**
 * The unopened stores that a shared log is built on. The shared log closes them when it is closed, or fails to open.
 */
export interface SharedLogStores {
  /** The journal, to which every write of every group goes first. */
  readonly log: LogStore;
  /**
   * The archive, to which entries and small snapshots move from the journal, in blocks that each belong to one group.
   */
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
  readonly table: GroupTable;
  readonly loss: HostLoss;
}

/** @throws CorruptionError, IdentityError or StorageError; the caller must close the stores */
export async function recoverSharedLog(options: SharedLogStores & SharedLogOptions): Promise<RecoveredSharedLog> {
  const { nodeId, clusterName, newInstanceId, storageTimeoutMs, onCleanupFailure, timers } = options;
  const lateFailure = Promise.withResolvers<unknown>();
  const common = { nodeId, storageTimeoutMs, onCleanupFailure, onFailure: lateFailure.resolve };
  const state = await options.log.open({ ...common, clusterName, newInstanceId });
  const { instanceId } = state.identity;
  // The archive gets a different cluster name, so that opening fails if the two stores were swapped.
  const archiveName = `${clusterName} (archive)`;
  const archiveState = await options.archive.open({ ...common, clusterName: archiveName, newInstanceId: instanceId });
  checkPair(state, archiveState);

  let isRecovered = false;
  const onFailure = (error: unknown): void => {
    if (isRecovered) {
      options.onFailure(error);
    }
  };
  const journal = new Journal({ store: options.log, state, timers, onFailure });
  void lateFailure.promise.then((error) => journal.fail(error));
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
  const own = log.identity.instanceId;
  const found = archive.identity.instanceId;
  if (own !== found) {
    throw new IdentityError(
      `the archive belongs to store ${found}, but the shared log is store ${own}: put the right one back, or ${CORRUPTION_HINT}`,
    );
  }
  if (log.lastLogId.index === 0 && archive.lastLogId.index > 0) {
    throw new CorruptionError(`the shared log is empty, but its archive is not: put it back, or ${CORRUPTION_HINT}`);
  }
}

/**
 * Marks as `LOST` the blocks that groups refer to, but that the archive no longer has. An archive that has lost its
 * last writes reuses their positions, so an old reference could otherwise point to a different block.
 */
async function recordLostBlocks({ journal, archive, table }: RecoveredSharedLog, state: LogStoreState): Promise<void> {
  const lost = [...table.ids()].flatMap((group) =>
    (table.get(group)?.blocks() ?? [])
      .filter(({ position }) => position !== LOST && !archive.has(position))
      .map(({ position }) => ({ group, position })),
  );
  if (lost.length === 0) {
    return;
  }
  if (state.lastLogId.index === 0) {
    throw new CorruptionError(`the archive of the shared log is missing: put it back, or ${CORRUPTION_HINT}`);
  }
  for (const { group, position } of lost) {
    table.change(group, { type: 'move', from: position, to: LOST });
  }
  await journal.seal();
}

/** Removes the large snapshots that no group refers to, which a crash may have left behind. */
async function removeUnusedSnapshots(
  { journal, table }: RecoveredSharedLog,
  { largeSnapshots, onCleanupFailure }: SharedLogStores & SharedLogOptions,
): Promise<void> {
  const unused = (await largeSnapshots.list()).filter((group) => table.get(group)?.head.snapshot?.type !== 'large');
  if (unused.length > 0) {
    await journal.seal();
  }
  for (const group of unused) {
    await largeSnapshots.remove(group).catch((error: unknown) => onCleanupFailure?.(error));
  }
}
