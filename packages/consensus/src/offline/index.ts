/**
 * Looks at the directories of durable nodes, and rescues them. The command line `zlayer-consensus` offers the same.
 *
 * @module zlayer-consensus/offline
 */
export type { BackupHeader } from './backup-format.ts';
export type { BackupIntoOptions, BackupIntoReport } from './backup-into.ts';
export { backupInto } from './backup-into.ts';
export type { BackupOptions, BackupReport } from './backup-storage.ts';
export { backupStorage } from './backup-storage.ts';
export { clearLossMark } from './clear-loss-mark.ts';
export type { ComparedStorage, CompareOptions, ComparisonReport } from './compare-storages.ts';
export { compareStorages } from './compare-storages.ts';
export type { StorageIssue } from './finding.ts';
export type { BackupContent, InspectBackupOptions } from './inspect-backup.ts';
export { inspectBackup } from './inspect-backup.ts';
export type { InspectedEntry, InspectOptions, LogStatus, StorageReport } from './inspect-storage.ts';
export { inspectStorage } from './inspect-storage.ts';
export type { RetentionOptions } from './kept-backups.ts';
export type { BumpOptions } from './new-owner.ts';
export type { RecoverQuorumOptions, RecoverQuorumPlan, RecoverQuorumReport, RecoveryState } from './recover-quorum.ts';
export { recoverQuorum } from './recover-quorum.ts';
export type { RecoveryNote } from './recovery-note.ts';
export type { RestoreOptions, RestoreReport } from './restore-backup.ts';
export { restoreBackup } from './restore-backup.ts';
export type { SetAddressOptions, SetAddressReport } from './set-address.ts';
export { setAddress } from './set-address.ts';
export type { SkippedEntry } from './skipped-entry.ts';
export type { SnapshotStatus } from './snapshot-survey.ts';
export type { BackedUpNode, StartBackupsOptions } from './start-backups.ts';
export { startBackups } from './start-backups.ts';
export type { VerifyOptions, VerifyReport } from './verify-storage.ts';
export { verifyStorage } from './verify-storage.ts';
export type { OfflineOptions, OfflineProgress, OpenStateReader, StateReader } from './work.ts';
