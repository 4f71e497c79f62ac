/** Makes a backup of a data directory. */

import { dirname, resolve } from 'node:path';
import { CorruptionError, StorageError } from '../base/errors.ts';
import { checkOptionNames } from '../base/option-names.ts';
import type { LogId, LogIndex } from '../core/ids.ts';
import type { StoredSnapshot } from '../ports/snapshot-store.ts';
import { IN_PLACE_FORMAT } from '../ports/state-machine.ts';
import { isMissing } from '../storage/file-io.ts';
import { openSnapshotFile } from '../storage/snapshots/snapshot-file.ts';
import { LogView } from '../storage/wal/log-view.ts';
import { isDirectoryInUse } from '../system/directory-lock.ts';
import { systemFileSystem } from '../system/system-file-system.ts';
import { systemClock } from '../system/system-ports.ts';
import type { BackupHeader } from './backup-format.ts';
import { BackupWriter, checkFree } from './backup-writer.ts';
import { findingText } from './finding.ts';
import { readSnapshot, type SnapshotStatus } from './snapshot-survey.ts';
import { findState, surveyState } from './state-survey.ts';
import { findStorage, type StoragePaths } from './storage-paths.ts';
import { recordsOf } from './stored-records.ts';
import { conclude, readStorage, type StorageSurvey } from './survey.ts';
import { walkLog } from './walk-log.ts';
import { type OfflineOptions, WORK_OPTIONS, Work } from './work.ts';

/** What to back up, and where to. */
export interface BackupOptions extends OfflineOptions {
  /** As for `openDurableStorage`. */
  readonly directory: string;
  /** The file to write. There must be none of that name, but its directory. */
  readonly file: string;
  /**
   * Begin with a snapshot that is not newer than this entry, so that `restoreBackup` can go back to it. Default: with the
   * newest one.
   */
  readonly toIndex?: LogIndex | undefined;
  /** Write nothing. Default `false`. */
  readonly dryRun?: boolean | undefined;
  /** A snapshot that reaches this entry will do alone, if the log is cut beyond that. @internal */
  readonly enoughIndex?: LogIndex | undefined;
}

/** What the backup holds. */
export interface BackupReport {
  readonly directory: string;
  readonly isInUse: boolean;
  readonly file: string;
  readonly header: BackupHeader;
  /** Of the file; nearly so after a dry run. */
  readonly sizeBytes: number;
  /** The last entry of the log. What lies behind the last one of the backup was not known to be committed. */
  readonly lastLogId: LogId;
}

/** A running node removes snapshots while they are looked for. */
const ATTEMPTS_MAX = 10;

/**
 * Writes the newest sound snapshot and the committed entries behind it to one file, which has its name when all of it is
 * on the disk. Takes no lock: a node may run on the directory, and goes on.
 *
 * What was acknowledged last may be missing: a node notes the committed position with some of its writes only. A node
 * that was shut down has noted all of it; of a running one, have a snapshot built first (`trigger().snapshot()`).
 * @throws CorruptionError when what is to be copied is damaged
 * @throws StorageError when something can't be read or written, or there is nothing to back up
 * @throws RangeError when the directory does not reach back to `toIndex`
 */
export async function backupStorage(options: BackupOptions): Promise<BackupReport> {
  checkOptionNames('backupStorage', options, {
    ...WORK_OPTIONS,
    directory: 'text',
    file: 'text',
    toIndex: 'count?',
    dryRun: 'flag?',
    enoughIndex: 'count?',
  });
  const paths = await findStorage(options.directory);
  const file = resolve(options.file);
  await checkFree(systemFileSystem, file);
  await systemFileSystem.list(dirname(file)).catch((error: unknown) => {
    throw new StorageError(`can't write to ${dirname(file)}: make that directory first`, error);
  });
  const isInUse = await isDirectoryInUse(paths.directory);
  const enoughIndex = options.toIndex ?? options.enoughIndex;
  const damaged = new Set<string>();
  for (let attempt = 1; ; attempt++) {
    const backup = new Backup(paths, { ...options, file, isInUse, enoughIndex }, damaged);
    try {
      const made = await backup.make();
      return { directory: paths.directory, isInUse, file, ...made };
    } catch (error) {
      if (!backup.mayRetry(error) || attempt >= ATTEMPTS_MAX) {
        throw error;
      }
    }
  }
}

class Backup {
  readonly #paths: StoragePaths;
  readonly #options: BackupOptions;
  readonly #isInUse: boolean;
  readonly #work: Work;
  /** Snapshots that turned out to be damaged. */
  readonly #damaged: Set<string>;
  #snapshot: SnapshotStatus | null = null;
  #isReadingSnapshot = false;

  constructor(paths: StoragePaths, options: BackupOptions & { readonly isInUse: boolean }, damaged: Set<string>) {
    this.#paths = paths;
    this.#options = options;
    this.#isInUse = options.isInUse;
    this.#work = new Work(options);
    this.#damaged = damaged;
  }

  async make(): Promise<Pick<BackupReport, 'header' | 'sizeBytes' | 'lastLogId'>> {
    return await LogView.use(this.#paths.log, this.#isInUse, (view) => this.#makeFrom(view));
  }

  async #makeFrom(view: LogView): ReturnType<Backup['make']> {
    let writer: BackupWriter | null = null;
    try {
      const survey = aloneIfCut(conclude(await this.#read(view)), this.#options.enoughIndex);
      this.#snapshot = survey.snapshots[0] ?? null;
      if (this.#snapshot?.snapshot.codecId === IN_PLACE_FORMAT) {
        throw new StorageError(
          "this node's snapshots don't hold its state: use the state's own backup, such as `zlayer-sqlite backup`",
        );
      }
      checkReach(survey, this.#options.toIndex);
      if (survey.records.lastPurged.index > survey.covered.index) {
        throw await this.#gapError(survey);
      }
      const header = headerOf(survey, this.#snapshot?.snapshot ?? null);
      const { lastLogId } = survey;
      if (this.#options.dryRun === true) {
        const entriesBytes = await this.#copyEntries(view, survey, null);
        return { header, lastLogId, sizeBytes: entriesBytes + (header.snapshot?.sizeBytes ?? 0) };
      }
      writer = await BackupWriter.create(systemFileSystem, this.#options.file);
      await writer.header(header);
      await this.#copyEntries(view, survey, writer);
      await this.#copySnapshot(writer);
      await writer.publish();
      return { header, lastLogId, sizeBytes: writer.sizeBytes };
    } finally {
      await writer?.discard();
    }
  }

  async #gapError({ paths, isInUse, records, covered, issues }: StorageSurvey): Promise<Error> {
    const { lastPurged } = records;
    const gap = `no sound snapshot in ${paths.snapshots} covers entries ${covered.index + 1} to ${lastPurged.index}, which the log has no more`;
    const build = 'have the node build a snapshot (zlayer-consensus snapshot, or trigger().snapshot())';
    const isDamaged =
      this.#damaged.size > 0 || issues.some(({ severity, file }) => severity === 'corruption' && file !== paths.log);
    if (isDamaged || !(await this.#isInState(records, isInUse))) {
      return new CorruptionError(`${gap}: ${build}, or ${CURE}`);
    }
    const alone = `; if you just did, writes were faster: --to FILE --to-index ${covered.index} takes that one alone, as startBackups does`;
    return new StorageError(
      `${gap}. Only the state has them, as is usual with snapshotOnDemand: ${build} first${covered.index > 0 ? alone : ''}`,
    );
  }

  /** True if an on-disk state covers the purged entries. Without a reader, any state is assumed to: this only selects an error. */
  async #isInState({ identity, lastPurged }: StorageSurvey['records'], isInUse: boolean): Promise<boolean> {
    if (this.#work.openStateReader === undefined) {
      return (await findState(this.#paths.state)) !== null;
    }
    const state = await surveyState(this.#paths.state, { identity, isInUse, work: this.#work }, () => undefined);
    return state !== null && state.applied.lastApplied.index >= lastPurged.index;
  }

  /** Another snapshot may do, or the same one under another name. */
  mayRetry(error: unknown): boolean {
    if (!this.#isReadingSnapshot || this.#snapshot === null) {
      return false;
    }
    const isDamaged = error instanceof CorruptionError;
    if (isDamaged) {
      this.#damaged.add(this.#snapshot.path);
    }
    return isDamaged || isMissing(error);
  }

  async #read(view: LogView): ReturnType<typeof readStorage> {
    const { toIndex = Number.POSITIVE_INFINITY, enoughIndex = Number.POSITIVE_INFINITY } = this.#options;
    const choose = async (found: readonly SnapshotStatus[]): Promise<readonly SnapshotStatus[]> =>
      found.filter(({ path, snapshot }) => !this.#damaged.has(path) && snapshot.meta.lastLogId.index <= toIndex);
    // What is left of such a log is of no use, and would be gone before it is read.
    const onlyLast = recordsOf(view).lastPurged.index > enoughIndex && { fromIndex: Number.POSITIVE_INFINITY };
    return await readStorage({ paths: this.#paths, view, work: this.#work, isStateIgnored: true, choose, ...onlyLast });
  }

  /** Resolves with how many bytes that are. */
  async #copyEntries(
    view: LogView,
    { covered, committed }: StorageSurvey,
    writer: BackupWriter | null,
  ): Promise<number> {
    const work = this.#work;
    const fromIndex = covered.index + 1;
    const toIndex = committed.index + 1;
    let bytes = 0;
    if (toIndex === fromIndex) {
      return bytes;
    }
    work.begin('log', toIndex - fromIndex, 'entries');
    await walkLog(
      { view, fromIndex, toIndex, work },
      {
        onEntry: async ({ logId }, record) => {
          bytes += record.byteLength;
          await writer?.record(logId.index, record);
        },
        onFinding: (finding) => {
          throw new CorruptionError(`the log is damaged: ${findingText(finding)}; ${CURE}`);
        },
      },
    );
    work.end();
    return bytes;
  }

  async #copySnapshot(writer: BackupWriter): Promise<void> {
    if (this.#snapshot === null) {
      return;
    }
    this.#isReadingSnapshot = true;
    const opened = await openSnapshotFile(systemFileSystem, this.#snapshot.path);
    this.#work.begin('snapshot', opened.snapshot.sizeBytes, 'bytes');
    for await (const piece of readSnapshot(opened, this.#work)) {
      await writer.piece(piece);
    }
    this.#work.end();
    this.#isReadingSnapshot = false;
  }
}

/** A node that builds snapshots on demand may cut its log faster than that is copied. */
function aloneIfCut(survey: StorageSurvey, enoughIndex: LogIndex = Number.POSITIVE_INFINITY): StorageSurvey {
  const { records, covered } = survey;
  if (covered.index < enoughIndex || records.lastPurged.index <= enoughIndex) {
    return survey;
  }
  return { ...survey, records: { ...records, lastPurged: covered }, committed: covered, issues: [] };
}

/** @throws RangeError */
function checkReach(survey: StorageSurvey, toIndex: LogIndex | undefined): void {
  const { records, covered, committed, lastLogId, paths } = survey;
  if (toIndex === undefined || (records.lastPurged.index <= covered.index && toIndex <= committed.index)) {
    return;
  }
  const last = records.lastPurged.index > toIndex ? lastLogId : committed;
  const reach = `the log has entries ${records.lastPurged.index + 1} to ${last.index}`;
  const cure = 'look at the other nodes, or take an older backup';
  throw new RangeError(`${paths.directory} does not reach entry ${toIndex}: ${reach}, and no older snapshot; ${cure}`);
}

const CURE = 'back up another node of the cluster';

/** @throws CorruptionError, StorageError when there is nothing that would make a whole backup */
function headerOf(survey: StorageSurvey, snapshot: StoredSnapshot | null): BackupHeader {
  const { paths, records, covered, committed, issues } = survey;
  const { identity: source, hardState } = records;
  const damage = issues.find(
    ({ severity, file, index }) =>
      severity === 'corruption' && file === paths.log && (index === null || index <= committed.index),
  );
  if (damage !== undefined) {
    throw new CorruptionError(`the log is damaged: ${findingText(damage)}; ${CURE}`);
  }
  if (committed.index === 0) {
    throw new StorageError(
      `${paths.directory} holds nothing that is known to be committed: there is nothing to back up`,
    );
  }
  const entryCount = committed.index - covered.index;
  return { createdMs: systemClock.wallMs(), source, hardState, lastLogId: committed, snapshot, entryCount };
}
