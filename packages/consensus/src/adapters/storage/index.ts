/**
 * The stores that `openDurableStorage` combines: a write-ahead log in append-only segment files, and a snapshot store
 * with checksummed files. Also has functions that inspect snapshot files.
 *
 * @module zlayer-consensus/storage/files
 */

export type { LockOptions } from '../system/directory-lock.ts';
export type { FileSnapshotStoreOptions } from './snapshots/file-snapshot-store.ts';
export { FILE_SNAPSHOT_STORE_DEFAULTS, FileSnapshotStore } from './snapshots/file-snapshot-store.ts';
export type {
  ListedSnapshotFile,
  SnapshotFileInfo,
  SnapshotFiles,
  VerifiedFile,
} from './snapshots/snapshot-directory.ts';
export { listSnapshotFiles, verifySnapshotFile } from './snapshots/snapshot-directory.ts';
export type { FileLogStoreOptions } from './wal/file-log-store.ts';
export { FILE_LOG_STORE_DEFAULTS, FileLogStore } from './wal/file-log-store.ts';
