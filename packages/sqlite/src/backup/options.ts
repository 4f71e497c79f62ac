/** The option `backup` of `openDatabase`. */
import { checkOptions, type OptionRules, POSITIVE } from 'zlayer-consensus/toolkit';
import { checkTime } from '../replica/waiting-transaction.ts';
import { type BackupStore, resolveStore } from './store.ts';

/** Options of continuous backup. Use the same values on all nodes. */
export interface BackupOptions {
  /**
   * A directory that all nodes share, or a store such as `s3Store` of `zlayer-sqlite/s3`. Each database needs its own
   * store.
   */
  readonly store: string | BackupStore;
  /** How often new transactions are stored, in milliseconds. Default: 500. */
  readonly intervalMs?: number | undefined;
  /** How often the whole database is stored while it changes, in milliseconds. Default: 86,400,000 (one day). */
  readonly snapshotIntervalMs?: number | undefined;
  /**
   * The minimum time for which past states of the database stay restorable, in milliseconds. Default: 604,800,000
   * (seven days).
   */
  readonly retentionMs?: number | undefined;
}

export interface BackupConfig {
  readonly store: BackupStore;
  readonly intervalMs: number;
  readonly snapshotIntervalMs: number;
  readonly retentionMs: number;
}

/**
 * The default of `maxInSnapshotLogToKeep` with continuous backup. The log is the backup's only queue, so it must keep
 * the entries that could not be uploaded during an outage of the store or a failover. `snapshotLogBytesSinceLast`
 * limits the total size of the kept entries.
 */
export const BACKUP_LOG_ENTRIES = 1_000_000;

const DAY_MS = 24 * 3600 * 1000;
const RULES: OptionRules<BackupOptions> = {
  store: true,
  intervalMs: POSITIVE,
  snapshotIntervalMs: POSITIVE,
  retentionMs: POSITIVE,
};

/** @throws TypeError, RangeError for an invalid option */
export function resolveBackup(options: BackupOptions, minFreeDiskBytes?: number): BackupConfig {
  checkOptions('backup', options, RULES);
  const { store, intervalMs = 500, snapshotIntervalMs = DAY_MS, retentionMs = 7 * DAY_MS } = options;
  checkTime('intervalMs', intervalMs);
  return { store: resolveStore(store, minFreeDiskBytes), intervalMs, snapshotIntervalMs, retentionMs };
}
