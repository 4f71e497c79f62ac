/**
 * A log store that writes the log to append-only segment files.
 *
 * @module zlayer-consensus/storage/log-files
 */

export type { FileLogStoreOptions } from './file-log-store.ts';
export { FILE_LOG_STORE_DEFAULTS, FileLogStore } from './file-log-store.ts';
