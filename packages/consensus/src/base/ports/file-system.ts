/** The file operations that the stores need. Each method states whether its effect is durable. */

/**
 * An open file. Reads and writes take explicit positions, and callers never run two writes to one file concurrently.
 *
 * After any failure the file's content is unknown, so a store that wrote to it must stop.
 */
export interface OpenFile {
  /** Returns the current size of the file. */
  sizeBytes(): Promise<number>;
  /** Reads `length` bytes at `position`, or fewer at the end of the file. The caller owns the result. */
  read(position: number, length: number): Promise<Uint8Array>;
  /** Writes all of `bytes` to the page cache, or rejects. They are durable only after `sync`. */
  write(position: number, bytes: Uint8Array): Promise<void>;
  /** Truncates the file, or extends it with zeros. */
  truncate(sizeBytes: number): Promise<void>;
  /** Makes the content and size durable. The directory entry needs `FileSystem.syncDirectory` as well. */
  sync(): Promise<void>;
  /** Resolves with false if this open file is no longer at `path`, because it was removed, moved or replaced. */
  isAt?(path: string): Promise<boolean>;
  /** Closes the file without syncing it. Idempotent. */
  close(): Promise<void>;
}

/**
 * The file system operations that stores use. Errors are the platform's, with their `code` (`ENOENT`, `ENOSPC`, ...).
 * Stores treat every error as fatal, so an implementation must retry transient errors (`EMFILE`) itself.
 */
export interface FileSystem {
  /** Creates the directory and any missing parents. They are durable when the promise resolves. */
  makeDirectory(path: string): Promise<void>;
  /** Returns the names in the directory, sorted. */
  list(path: string): Promise<readonly string[]>;
  /** Resolves with true if a file or directory exists at `path`. Must not need a file descriptor. */
  exists(path: string): Promise<boolean>;
  /** Opens an existing file for reading. Rejects with `ENOENT` if it does not exist. */
  openForReading(path: string): Promise<OpenFile>;
  /** Opens a file for reading and writing without truncating it. Creates the file if it does not exist. */
  openForWriting(path: string): Promise<OpenFile>;
  /**
   * Opens an existing file so that each write, including the new size, is durable when it resolves. Uses a single
   * device operation if the platform allows. Rejects with `ENOENT` if the file does not exist.
   */
  openForDurableWriting(path: string): Promise<OpenFile>;
  /** Atomically renames a file or directory, replacing `to`. Durable only after `syncDirectory`. */
  rename(from: string, to: string): Promise<void>;
  /** Removes a file, or a directory recursively. Does nothing if `path` does not exist. */
  remove(path: string): Promise<void>;
  /** Returns the disk space that is available to this process on the file system of `path`. */
  freeBytes(path: string): Promise<number>;
  /** Makes all creations, renames and removals in the directory durable. */
  syncDirectory(path: string): Promise<void>;
}
