/** A series of backups in one folder, with a retention policy, and a scheduler that backs up a running node. */
import { stat } from 'node:fs/promises';
import { join, resolve } from 'node:path';
import { ConsensusError, CorruptionError, StorageError } from '../base/errors.ts';
import { isError } from '../base/realm.ts';
import {
  COUNT,
  checkOptions,
  FUNCTION,
  integerAtLeast,
  type OptionRules,
  required,
  STRING,
} from '../base/validation.ts';
import type { StoredSnapshot } from '../ports/snapshot-store.ts';
import type { Logger } from '../ports/telemetry.ts';
import { checkedFileSystem } from '../system/file-io.ts';
import { systemFileSystem } from '../system/system-file-system.ts';
import { systemClock, systemRandom, systemTimers } from '../system/system-ports.ts';
import { type BackupReport, backupStorage } from './backup.ts';
import { type InspectBackupOptions, inspectBackup } from './backup-reader.ts';
import { verifyStorage } from './inspect.ts';
import { OFFLINE_OPTIONS, type OfflineOptions } from './progress.ts';
import { restoreBackup } from './restore.ts';
import { formatIssue } from './scan-files.ts';

/** A backup's name contains its creation time in UTC, so names sort by age. Files with other names are ignored. */
const NAME = /^backup-(\d{4})(\d\d)(\d\d)T(\d\d)(\d\d)(\d\d)Z$/;

/** Determines which older backups `backupInto` keeps. */
export interface RetentionOptions {
  /** The number of newest backups that are kept regardless of their age. Default: 7. */
  readonly keepCount?: number | undefined;
  /** Backups younger than this are kept as well. Default: 0. */
  readonly keepMs?: number | undefined;
}

export function backupName(wallMs: number): string {
  return `backup-${new Date(wallMs).toISOString().replace(/[-:]|\.\d+/g, '')}`;
}

/** Returns the creation time of the newest backup among these file names; `null` if there is none. */
export function newestMs(names: readonly string[], nowMs: number): number | null {
  const times = names.map((name) => timeOf(name, nowMs)).filter((time) => time !== null);
  return times.length === 0 ? null : Math.max(...times);
}

/** Returns the backups among these file names, oldest first. */
function backupsIn(names: readonly string[], nowMs: number): readonly string[] {
  return names.filter((name) => timeOf(name, nowMs) !== null).sort();
}

/** Returns the backups that the retention policy no longer requires. */
export function selectExpired(
  names: readonly string[],
  { keepCount = 7, keepMs = 0 }: RetentionOptions,
  nowMs: number,
): readonly string[] {
  const backups = backupsIn(names, nowMs);
  return backups.slice(0, -keepCount).filter((name) => nowMs - (timeOf(name, nowMs) ?? nowMs) >= keepMs);
}

/** Returns `null` for a future date too: the file's age is then unknown, so it is neither counted nor deleted. */
function timeOf(name: string, nowMs: number): number | null {
  const [, year, month, day, hour, minute, second] = NAME.exec(name) ?? [];
  const timeMs = Date.parse(`${year}-${month}-${day}T${hour}:${minute}:${second}Z`);
  return year !== undefined && timeMs <= nowMs ? timeMs : null;
}

/** The options of `backupInto`. */
export interface BackupIntoOptions extends OfflineOptions, RetentionOptions {
  /** The node's data directory. */
  readonly directory: string;
  /** The folder for the backups, which is created if necessary. Each node needs its own. */
  readonly folder: string;
  /**
   * A directory on a local disk with enough free space for the data; it is created if necessary. Each backup is
   * restored there and verified, and the copy is then removed. Default: the backup is only read back.
   */
  readonly restoreIn?: string | undefined;
  /**
   * The cluster's current commit index, confirmed by the caller; the backup must reach it. Without it no older backup is
   * deleted, because the files of a stale node look like those of an idle cluster.
   */
  readonly minIndex?: number | undefined;
  /** The ID of the cluster that `minIndex` is from, as in its status; the directory must belong to it. Default: any. */
  readonly clusterId?: string | null | undefined;
}

/** The result of `backupInto`. */
export interface BackupIntoReport extends BackupReport {
  /** The names of the older backups that were deleted. */
  readonly removed: readonly string[];
  /**
   * Set if the test restore could not run, for example because `restoreIn` is full. The backup is intact and is kept.
   */
  readonly restoreError: StorageError | null;
}

const BACKUP_INTO_OPTIONS: OptionRules<BackupIntoOptions> = {
  ...OFFLINE_OPTIONS,
  directory: required(STRING),
  folder: required(STRING),
  keepCount: COUNT,
  keepMs: COUNT,
  restoreIn: STRING,
  minIndex: COUNT,
  clusterId: true,
};

const PARTIAL = /^backup-\d{8}T\d{6}Z\.[\da-f-]+\.partial$/;
/** A temporary file that has not been modified for this long was left by a killed process. */
const ABANDONED_MS = 60 * 60_000;

const fileSystem = checkedFileSystem(systemFileSystem);

/**
 * Writes a backup like `backupStorage`, to a file named after the current time, and reads it back. If the backup is
 * valid and `minIndex` is set, older backups are deleted according to `keepCount` and `keepMs`. If it is not valid, it
 * is deleted instead, and the call rejects.
 * @throws StorageError if the backup is stale (`minIndex`) or belongs to another cluster (`clusterId`)
 * @throws CorruptionError if the data directory or the new backup is corrupt
 */
export async function backupInto(options: BackupIntoOptions): Promise<BackupIntoReport> {
  checkOptions('backupInto', options, BACKUP_INTO_OPTIONS);
  const { directory, minIndex, signal, onProgress, openStateReader } = options;
  const folder = resolve(options.folder);
  await fileSystem.makeDirectory(folder);
  const nowMs = systemClock.wallMs();
  await removeAbandoned(folder, nowMs);
  const file = join(folder, backupName(nowMs));
  const report = await backupStorage({
    directory,
    file,
    sufficientIndex: minIndex,
    signal,
    onProgress,
    openStateReader,
  });
  let restoreError: StorageError | null = null;
  try {
    checkFreshness(report, options);
    await inspectBackup({ file, signal, onProgress });
    if (options.restoreIn !== undefined) {
      restoreError = await tryRestore(options.restoreIn, { file, signal, onProgress });
    }
  } catch (error) {
    await fileSystem.remove(file);
    throw error;
  }
  const removed = minIndex === undefined ? [] : selectExpired(await fileSystem.list(folder), options, nowMs);
  for (const name of removed) {
    await fileSystem.remove(join(folder, name));
  }
  return { ...report, removed, restoreError };
}

/** Without this check, a stale node would replace every good backup by a copy of the same old state. */
function checkFreshness({ directory, header }: BackupReport, { minIndex, clusterId }: BackupIntoOptions): void {
  const { lastLogId, source } = header;
  const problem = `backup discarded, and none deleted: ${directory}`;
  if (clusterId !== undefined && source.clusterId !== clusterId) {
    throw new StorageError(`${problem} belongs to cluster ${source.clusterId}, not to cluster ${clusterId}`);
  }
  if (minIndex !== undefined && lastLogId.index < minIndex) {
    throw new StorageError(
      `${problem} ends at index ${lastLogId.index}, but the cluster has committed index ${minIndex}`,
    );
  }
}

async function removeAbandoned(folder: string, nowMs: number): Promise<void> {
  for (const name of (await fileSystem.list(folder)).filter((each) => PARTIAL.test(each))) {
    const path = join(folder, name);
    // A file that cannot be removed must not prevent backups.
    await stat(path)
      .then(({ mtimeMs }) => (nowMs - mtimeMs > ABANDONED_MS ? fileSystem.remove(path) : undefined))
      .catch(() => undefined);
  }
}

/**
 * Restores and verifies a backup in a temporary directory. A `StorageError` is returned, not thrown, because it
 * indicates a problem with that directory rather than with the backup.
 * @throws CorruptionError if a node could not start from the backup
 */
async function tryRestore(parent: string, { file, ...common }: InspectBackupOptions): Promise<StorageError | null> {
  const scratch = join(resolve(parent), `restored-${systemRandom.uniqueId()}`);
  try {
    await fileSystem.makeDirectory(scratch);
    const directory = join(scratch, 'data');
    await restoreBackup({ file, directory, nodeId: 1, address: 'nowhere:1', bumpIndex: 0, ...common });
    const { isIntact, issues } = await verifyStorage({ directory, ...common });
    if (!isIntact) {
      throw new CorruptionError(`${file} cannot be restored: ${issues.map(formatIssue).join('; ')}`);
    }
    return null;
  } catch (error) {
    if (ConsensusError.is(error) && error.code === 'STORAGE') {
      return error as StorageError;
    }
    throw error;
  } finally {
    await fileSystem.remove(scratch).catch(() => undefined);
  }
}

/** The members of `ConsensusNode` that `startBackups` uses. */
export interface BackedUpNode {
  read(query: () => null): Promise<unknown>;
  health(): { readonly ready: boolean; readonly reasons: readonly { readonly message: string }[] };
  metrics(): { readonly lastApplied: { readonly index: number } };
  readonly raft: {
    readonly shutdownSignal: AbortSignal;
    readonly runtime: {
      readonly context: {
        readonly nodeId: number;
        readonly logger: Logger;
        readonly identity: { readonly local: { readonly clusterId: string | null } };
      };
    };
    trigger(): { snapshot(): Promise<StoredSnapshot | null> };
  };
}

/** The options of `startBackups`. */
export interface StartBackupsOptions extends Omit<BackupIntoOptions, keyof OfflineOptions | 'minIndex' | 'clusterId'> {
  /** The interval between backups, which also holds across restarts. At least 1000. Default: 86,400,000 (one day). */
  readonly everyMs?: number | undefined;
  /**
   * Called after each backup has been written and checked, to copy `report.file` elsewhere. If it fails, it is retried
   * with the same backup, or with a newer one once that is due.
   */
  readonly send?: ((report: BackupIntoReport, signal: AbortSignal) => Promise<void>) | undefined;
}

const START_OPTIONS: OptionRules<StartBackupsOptions> = {
  directory: required(STRING),
  folder: required(STRING),
  keepCount: COUNT,
  keepMs: COUNT,
  restoreIn: STRING,
  everyMs: integerAtLeast(1000),
  send: FUNCTION,
};

const DAY_MS = 24 * 60 * 60_000;
/** The longest wait between two checks, and between two retries. It also keeps delays within the range of timers. */
const PAUSE_MAX_MS = 60 * 60_000;
const RETRY_MS = 1000;

/**
 * Backs up a running node whenever the newest backup in the folder is `everyMs` old, until the node stops. Each backup
 * includes everything that the node has applied. A failure is logged and retried after 1 s, 2 s, 4 s and so on, up to
 * an hour.
 *
 * Each backup begins with a linearizable read and a health check. A node that is partitioned, removed or otherwise not
 * ready logs an error, writes no backup and deletes none.
 *
 * ```ts
 * startBackups(node, { directory: '/var/lib/orders', folder: '/backups/node-1', keepCount: 14 });
 * ```
 * @returns a function that stops the schedule and aborts the backup in progress
 */
export function startBackups(node: BackedUpNode, options: StartBackupsOptions): () => void {
  checkOptions('startBackups', options, START_OPTIONS);
  const controller = new AbortController();
  const signal = AbortSignal.any([controller.signal, node.raft.shutdownSignal]);
  // The schedule logs its failures, and ends only when it is aborted.
  runSchedule(node, options, signal).catch(() => undefined);
  return () => controller.abort(new Error('scheduled backups were stopped'));
}

async function runSchedule(node: BackedUpNode, options: StartBackupsOptions, signal: AbortSignal): Promise<void> {
  const { everyMs = DAY_MS, folder, send } = options;
  const { nodeId, logger } = node.raft.runtime.context;
  let failures = 0;
  // A failed `send` is retried with the same backup. A new backup for each attempt would soon displace all older ones.
  let unsent: BackupIntoReport | null = null;
  while (!signal.aborted) {
    let pauseMs = Math.min(everyMs, PAUSE_MAX_MS);
    try {
      await systemFileSystem.makeDirectory(folder);
      const names = await systemFileSystem.list(folder);
      const nowMs = systemClock.wallMs();
      const dueMs = (newestMs(names, nowMs) ?? Number.NEGATIVE_INFINITY) + everyMs - nowMs;
      if (dueMs <= 0 || (failures > 0 && unsent === null)) {
        unsent = await backUp(node, options, signal);
      } else {
        pauseMs = Math.min(pauseMs, dueMs);
      }
      if (unsent !== null) {
        await send?.(unsent, signal);
        logger.info({ nodeId, file: unsent.file }, `node ${nodeId} was backed up to ${unsent.file}`);
      }
      unsent = null;
      failures = 0;
    } catch (error) {
      pauseMs = Math.min(pauseMs, RETRY_MS * 2 ** failures);
      failures += 1;
      if (!signal.aborted) {
        logger.error({ nodeId, error }, `backup of node ${nodeId} failed: ${isError(error) ? error.message : error}`);
      }
    }
    await pause(pauseMs, signal);
  }
}

async function backUp(
  node: BackedUpNode,
  { send: _send, everyMs: _everyMs, ...options }: StartBackupsOptions,
  signal: AbortSignal,
): Promise<BackupIntoReport> {
  const { nodeId, logger, identity } = node.raft.runtime.context;
  await node.read(() => null);
  const { ready, reasons } = node.health();
  if (!ready) {
    throw new Error(`the node is not ready: ${reasons.map(({ message }) => message).join('; ')}`);
  }
  const minIndex = node.metrics().lastApplied.index;
  await node.raft.trigger().snapshot();
  const report = await backupInto({ ...options, minIndex, clusterId: identity.local.clusterId, signal });
  if (report.restoreError !== null) {
    const reason = `backup ${report.file} is intact, but the test restore could not run: ${report.restoreError.message}`;
    logger.error({ nodeId, file: report.file, error: report.restoreError }, reason);
  }
  return report;
}

function pause(ms: number, signal: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    const end = (): void => {
      timer.cancel();
      signal.removeEventListener('abort', end);
      resolve();
    };
    const timer = systemTimers.setTimer(ms, end);
    signal.addEventListener('abort', end);
    if (signal.aborted) {
      end();
    }
  });
}
