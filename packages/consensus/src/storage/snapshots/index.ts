/**
 * A snapshot store that writes snapshots to checksummed files, and functions to inspect those files.
 *
 * @module zlayer-consensus/storage/snapshot-files
 */

export type { FileSystem, OpenFile } from '../../ports/file-system.ts';
export type { FileSnapshotStoreOptions } from './file-snapshot-store.ts';
export { FILE_SNAPSHOT_STORE_DEFAULTS, FileSnapshotStore } from './file-snapshot-store.ts';
export type { ListedSnapshotFile, SnapshotFileInfo, SnapshotFiles, VerifiedFile } from './snapshot-directory.ts';
export { listSnapshotFiles, verifySnapshotFile } from './snapshot-directory.ts';
