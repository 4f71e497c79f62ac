/** Files as the stores need them: every call that must reach the disk says so. */

/**
 * An open file. Reads and writes name their position; writes to one file never overlap in time.
 *
 * After any failure the file's content is unknown, so a store that wrote to it must stop.
 */
export interface OpenFile {
  /** How long the file is now. */
  sizeBytes(): Promise<number>;
  /** Up to `length` bytes from `position` on; fewer only at the end of the file. The bytes belong to the caller. */
  read(position: number, length: number): Promise<Uint8Array>;
  /** Writes all of `bytes` to the page cache, or rejects. They are durable only after `sync`. */
  write(position: number, bytes: Uint8Array): Promise<void>;
  /** Cuts the file, or extends it with zeros. */
  truncate(sizeBytes: number): Promise<void>;
  /** Content and size are on the disk when it resolves. The file's name is not: see `syncDirectory`. */
  sync(): Promise<void>;
  /** False if this file, while open, is no longer at `path`: it was removed, moved or replaced. Optional. */
  isAt?(path: string): Promise<boolean>;
  /** Does not make anything durable. Safe to call twice. */
  close(): Promise<void>;
}

/**
 * The part of a file system that stores use. Errors are those of the platform, with their `code` (`ENOENT`, `ENOSPC`, ...).
 * Stores treat every error as final, so an implementation retries transient ones (`EMFILE`) itself.
 */
export interface FileSystem {
  /** Makes the directory and those above it that are missing. Their names are on the disk when it resolves. */
  makeDirectory(path: string): Promise<void>;
  /** The names in the directory, sorted. */
  list(path: string): Promise<readonly string[]>;
  /** Whether a file or directory is at `path`. Must not need a file descriptor. Optional. */
  exists?(path: string): Promise<boolean>;
  /** Opens an existing file. Rejects with `ENOENT` when there is none. */
  openForReading(path: string): Promise<OpenFile>;
  /** Opens a file for reading and writing, with what it holds; makes an empty one when there is none. */
  openForWriting(path: string): Promise<OpenFile>;
  /**
   * Opens an existing file so that each write, and the new size, is durable when it resolves: in one device operation
   * if the platform allows. Rejects with `ENOENT` if there is no such file.
   */
  openForDurableWriting(path: string): Promise<OpenFile>;
  /** Puts a file or a directory in the place of `to`, atomically. Durable only after `syncDirectory`. */
  rename(from: string, to: string): Promise<void>;
  /** Removes a file, or a directory with all it holds; no-op when it is not there. */
  remove(path: string): Promise<void>;
  /** How many bytes this process may still write where the directory is. */
  freeBytes(path: string): Promise<number>;
  /** What was made, renamed or removed in the directory is on the disk when it resolves. */
  syncDirectory(path: string): Promise<void>;
}
