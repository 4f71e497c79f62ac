/** Writes a backup of a data directory. */
import { dirname, resolve } from 'node:path';
import { CorruptionError, StorageError } from '../base/errors.ts';
import { BOOLEAN, COUNT, checkOptions, required, STRING } from '../base/validation.ts';
import { type LogId, type LogIndex, NO_LOG_ID } from '../core/ids.ts';
import { IN_PLACE_FORMAT } from '../ports/state-machine.ts';
import { LogView } from '../storage/wal/log-view.ts';
import { isDirectoryInUse } from '../system/directory-lock.ts';
import { isMissing } from '../system/file-io.ts';
import { systemFileSystem } from '../system/system-file-system.ts';
import { systemClock } from '../system/system-ports.ts';
import type { BackupHeader } from './backup-format.ts';
import { BackupWriter, checkDoesNotExist } from './backup-writer.ts';
import { OFFLINE_OPTIONS, type OfflineOptions, ProgressTracker } from './progress.ts';
import { findStorage, listLogCorruption, type StoragePaths, type StorageScan, scanStorage } from './scan.ts';
import {
  findState,
  formatIssue,
  isCorruption,
  readSnapshot,
  readState,
  type SnapshotStatus,
  type StorageIssue,
  walkLog,
} from './scan-files.ts';

/** The options of `backupStorage`. */
export interface BackupOptions extends OfflineOptions {
  /** The node's data directory. */
  readonly directory: string;
  /** The file to write. It must not exist yet, but its parent directory must. */
  readonly file: string;
  /**
   * Starts from a snapshot that is not newer than this entry, so that `restoreBackup` can restore to it. Default: the
   * newest snapshot.
   */
  readonly toIndex?: LogIndex | undefined;
  /** Returns the report without writing anything. Default: `false`. */
  readonly dryRun?: boolean | undefined;
  /** If the log is purged beyond this index, a snapshot that covers it is backed up without entries. @internal */
  readonly sufficientIndex?: LogIndex | undefined;
}

/** The result of `backupStorage`. */
export interface BackupReport {
  readonly directory: string;
  /** True if a node was running on the directory. */
  readonly isInUse: boolean;
  readonly file: string;
  readonly header: BackupHeader;
  /** The size of the file; an estimate after a dry run. */
  readonly sizeBytes: number;
  /** The last entry of the log. Entries after `header.lastLogId` were not known to be committed, and are not included. */
  readonly lastLogId: LogId;
}

/** The chosen snapshot may turn out to be corrupt, or a running node may remove it. The backup then starts over. */
const ATTEMPTS_MAX = 10;

const USE_ANOTHER_NODE = 'back up another node of the cluster';

/**
 * Writes the newest intact snapshot and the committed entries after it to one file. The file appears only once it is
 * complete and synced. The function takes no lock, so a node can keep running on the directory.
 *
 * The most recent writes may be missing, because a running node saves its commit position only with some of its writes. To
 * include them, shut the node down or build a snapshot first (`trigger().snapshot()`).
 * @throws CorruptionError if the data to be copied is corrupt
 * @throws StorageError if a file cannot be read or written, or if there is nothing to back up
 * @throws RangeError if the directory cannot provide the state as of `toIndex`
 */
export async function backupStorage(options: BackupOptions): Promise<BackupReport> {
  checkOptions('backupStorage', options, {
    ...OFFLINE_OPTIONS,
    directory: required(STRING),
    file: required(STRING),
    toIndex: COUNT,
    dryRun: BOOLEAN,
    sufficientIndex: COUNT,
  });
  const paths = await findStorage(options.directory);
  const file = resolve(options.file);
  await checkDoesNotExist(systemFileSystem, file);
  await systemFileSystem.list(dirname(file)).catch((error: unknown) => {
    throw new StorageError(`cannot write to ${dirname(file)}: create that directory first`, error);
  });
  const isInUse = await isDirectoryInUse(paths.directory);
  const backup = new Backup(paths, { ...options, file });
  for (let attempt = 1; ; attempt++) {
    try {
      const written = await LogView.use(paths.log, isInUse, (view) => backup.write(view));
      return { directory: paths.directory, isInUse, file, ...written };
    } catch (error) {
      if (!backup.prepareRetry(error) || attempt >= ATTEMPTS_MAX) {
        throw error;
      }
    }
  }
}

class Backup {
  readonly #paths: StoragePaths;
  readonly #options: BackupOptions;
  readonly #progress: ProgressTracker;
  readonly #sufficientIndex: LogIndex;
  /** The snapshots that earlier attempts found to be corrupt. */
  readonly #corruptPaths = new Set<string>();
  /** The snapshot that is being copied. It stays set if copying fails. */
  #copyingPath: string | null = null;

  constructor(paths: StoragePaths, options: BackupOptions) {
    this.#paths = paths;
    this.#options = options;
    this.#progress = new ProgressTracker(options);
    this.#sufficientIndex = options.toIndex ?? options.sufficientIndex ?? Number.POSITIVE_INFINITY;
  }

  async write(view: LogView): Promise<Pick<BackupReport, 'header' | 'sizeBytes' | 'lastLogId'>> {
    const scan = await this.#scan(view);
    const header = await this.#createHeader(scan);
    const { lastLogId } = scan.log;
    if (this.#options.dryRun === true) {
      const entryBytes = await this.#copyEntries(view, header, null);
      return { header, lastLogId, sizeBytes: entryBytes + (header.snapshot?.sizeBytes ?? 0) };
    }
    const writer = await BackupWriter.create(systemFileSystem, this.#options.file);
    try {
      await writer.writeHeader(header);
      await this.#copyEntries(view, header, writer);
      await this.#copySnapshot(scan.snapshots[0], writer);
      await writer.publish();
      return { header, lastLogId, sizeBytes: writer.sizeBytes };
    } finally {
      await writer.discard();
    }
  }

  /** Returns true if the error concerns only the chosen snapshot, so that an attempt with another one may succeed. */
  prepareRetry(error: unknown): boolean {
    const path = this.#copyingPath;
    this.#copyingPath = null;
    if (path !== null && error instanceof CorruptionError) {
      this.#corruptPaths.add(path);
      return true;
    }
    return path !== null && isMissing(error);
  }

  async #scan(view: LogView): Promise<StorageScan> {
    const { toIndex = Number.POSITIVE_INFINITY } = this.#options;
    const selectSnapshots = async (all: readonly SnapshotStatus[]): Promise<readonly SnapshotStatus[]> =>
      all.filter(({ path, snapshot }) => !this.#corruptPaths.has(path) && snapshot.meta.lastLogId.index <= toIndex);
    // If only the snapshot will be copied, skip the entries: the node might purge them while they are being read.
    const fromIndex =
      view.log.image.bounds.lastPurged.index > this.#sufficientIndex ? Number.POSITIVE_INFINITY : undefined;
    return await scanStorage(
      { paths: this.#paths, view, ignoreState: true, selectSnapshots, fromIndex },
      this.#options,
    );
  }

  /** Decides what the backup contains, and throws if the directory cannot provide a complete one. */
  async #createHeader(scan: StorageScan): Promise<BackupHeader> {
    const { identity: source, hardState, lastPurged, snapshots } = scan;
    const snapshot = snapshots[0]?.snapshot ?? null;
    const covered = snapshot?.meta.lastLogId ?? NO_LOG_ID;
    if (snapshot?.codecId === IN_PLACE_FORMAT) {
      throw new StorageError(
        "this node's snapshots do not contain its state: use the state's own backup, such as `zlayer-sqlite backup`",
      );
    }
    // With `snapshotOnDemand`, a busy node can purge the entries after a snapshot before they are copied.
    const isSnapshotOnly = covered.index >= this.#sufficientIndex && lastPurged.index > this.#sufficientIndex;
    if (!isSnapshotOnly) {
      await this.#checkLog(scan, covered);
    }
    const lastLogId = isSnapshotOnly ? covered : scan.committed;
    if (lastLogId.index === 0) {
      throw new StorageError(`nothing to back up: ${this.#paths.directory} has no entry that is known to be committed`);
    }
    const entryCount = lastLogId.index - covered.index;
    return { createdMs: systemClock.wallMs(), source, hardState, lastLogId, snapshot, entryCount };
  }

  /** Throws unless the log has all entries from `covered` to the commit position, including `toIndex`. */
  async #checkLog(scan: StorageScan, covered: LogId): Promise<void> {
    const { lastPurged, committed, log } = scan;
    const { toIndex } = this.#options;
    const hasGap = lastPurged.index > covered.index;
    if (toIndex !== undefined && (hasGap || toIndex > committed.index)) {
      const last = lastPurged.index > toIndex ? log.lastLogId : committed;
      throw new RangeError(
        `${this.#paths.directory} does not reach entry ${toIndex}: the log has entries ${lastPurged.index + 1} to ${last.index}, and there is no older snapshot; try another node or an older backup`,
      );
    }
    if (hasGap) {
      throw await this.#gapError(scan, covered);
    }
    const issue = listLogCorruption(scan).find(({ index }) => index === null || index <= committed.index);
    if (issue !== undefined) {
      throw corruptLogError(issue);
    }
  }

  /** A gap between snapshot and log is corruption, unless an on-disk state covers it. */
  async #gapError(scan: StorageScan, covered: LogId): Promise<Error> {
    const { paths, lastPurged, fileIssues } = scan;
    const gap = `no intact snapshot in ${paths.snapshots} covers entries ${covered.index + 1} to ${lastPurged.index}, which were purged from the log`;
    const build = 'build a snapshot (zlayer-consensus snapshot, or trigger().snapshot())';
    const hasCorruptSnapshot =
      this.#corruptPaths.size > 0 || fileIssues.some((issue) => isCorruption(issue) && issue.file !== paths.log);
    if (hasCorruptSnapshot || !(await this.#stateCoversPurged(scan))) {
      return new CorruptionError(`${gap}: ${build}, or ${USE_ANOTHER_NODE}`);
    }
    const snapshotOnly = `; if you just did, the log was purged again: --to FILE --to-index ${covered.index} backs up only that snapshot, as startBackups does`;
    return new StorageError(
      `${gap}. Only the on-disk state has them, which is normal with snapshotOnDemand: ${build} first${covered.index > 0 ? snapshotOnly : ''}`,
    );
  }

  /** Without a reader, any existing state is assumed to cover the purged entries. The result only selects an error. */
  async #stateCoversPurged({ paths, identity, isInUse, lastPurged }: StorageScan): Promise<boolean> {
    const { openStateReader } = this.#options;
    if (openStateReader === undefined) {
      return (await findState(paths.state)) !== null;
    }
    const state = await readState(paths.state, identity, { isInUse, openStateReader, onIssue: () => undefined });
    return state !== null && state.applied.lastApplied.index >= lastPurged.index;
  }

  /** Returns the total size of the entries. */
  async #copyEntries(
    view: LogView,
    { lastLogId, entryCount }: BackupHeader,
    writer: BackupWriter | null,
  ): Promise<number> {
    if (entryCount === 0) {
      return 0;
    }
    let bytes = 0;
    const toIndex = lastLogId.index + 1;
    this.#progress.begin('log', entryCount, 'entries');
    await walkLog({
      view,
      fromIndex: toIndex - entryCount,
      toIndex,
      progress: this.#progress,
      onEntry: (entry, record) => {
        bytes += record.byteLength;
        return writer?.writeRecord(entry, record);
      },
      onIssue: (issue) => {
        throw corruptLogError(issue);
      },
    });
    this.#progress.end();
    return bytes;
  }

  async #copySnapshot(snapshot: SnapshotStatus | undefined, writer: BackupWriter): Promise<void> {
    if (snapshot === undefined) {
      return;
    }
    this.#copyingPath = snapshot.path;
    for await (const chunk of readSnapshot(snapshot.path, this.#progress)) {
      await writer.writeChunk(chunk);
    }
    this.#copyingPath = null;
  }
}

function corruptLogError(issue: StorageIssue): CorruptionError {
  return new CorruptionError(`the log is corrupt: ${formatIssue(issue)}; ${USE_ANOTHER_NODE}`);
}
