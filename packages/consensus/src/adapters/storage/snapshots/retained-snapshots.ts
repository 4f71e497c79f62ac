/** The complete snapshots of a `FileSnapshotStore`: retention, pinning by readers, and quarantine of corrupt files. */

import { join } from 'node:path';
import { type CorruptionError, SnapshotError } from '../../../base/errors.ts';
import type { FileSystem, OpenFile } from '../../../base/ports/file-system.ts';
import type { CorruptSnapshot, SnapshotReader, StoredSnapshot } from '../../../base/ports/snapshot-store.ts';
import { type DirectoryState, fileName } from './snapshot-directory.ts';
import { isCorruption, readBlocks, readChecked, type SnapshotFile } from './snapshot-file.ts';

interface RetainedSnapshotsDeps {
  readonly fileSystem: FileSystem;
  readonly directory: string;
  /** Called when a reader finds a corrupt block. */
  readonly onCorruption: (retained: RetainedSnapshot) => Promise<void>;
}

export class RetainedSnapshots {
  readonly #deps: RetainedSnapshotsDeps;
  #newest: RetainedSnapshot | null = null;
  /** The snapshots whose file may still be open. */
  readonly #open = new Set<RetainedSnapshot>();
  readonly #corrupt: CorruptSnapshot[] = [];

  constructor(deps: RetainedSnapshotsDeps) {
    this.#deps = deps;
  }

  /** Loads the result of a directory scan. This removes old snapshots, so the directory must be synced first. */
  async load({ snapshots, corrupt }: DirectoryState): Promise<void> {
    const { fileSystem } = this.#deps;
    this.#corrupt.length = 0;
    for (const { sequence, location, problem, isQuarantined } of corrupt) {
      if (isQuarantined) {
        this.#corrupt.push({ location, problem });
      } else {
        await this.#quarantine(sequence, problem, { path: location, rename: (to) => fileSystem.rename(location, to) });
      }
    }
    this.#newest = null;
    for (const { sequence, file } of snapshots) {
      await this.replaceWith(new RetainedSnapshot(fileSystem, sequence, file));
    }
  }

  /** The corrupt files, oldest first. */
  get corrupt(): readonly CorruptSnapshot[] {
    return [...this.#corrupt];
  }

  /** Returns the newest snapshot, or `null` if there is none or it is corrupt. */
  newest(): RetainedSnapshot | null {
    return this.#newest?.corruption === null ? this.#newest : null;
  }

  /**
   * Makes `retained` the newest snapshot, and removes the previous one unless it is corrupt. The file name of
   * `retained` must already be durable.
   */
  async replaceWith(retained: RetainedSnapshot | null): Promise<void> {
    const previous = this.newest();
    this.#newest = retained;
    await previous?.retire();
    for (const open of this.#open) {
      if (!open.isPinned) {
        this.#open.delete(open);
      }
    }
  }

  /** Returns a reader. The caller must have pinned the snapshot, and the reader unpins it on close. */
  read(retained: RetainedSnapshot): SnapshotReader {
    this.#open.add(retained);
    return new FileSnapshotReader(retained, this.#deps.onCorruption);
  }

  /**
   * Renames a corrupt file so that it is neither used nor removed. The store stops using the file even if the rename
   * fails.
   */
  async quarantine(retained: RetainedSnapshot): Promise<void> {
    if (retained.corruption !== null) {
      await this.#quarantine(retained.sequence, retained.corruption.message, retained);
    }
  }

  async close(): Promise<void> {
    for (const retained of this.#open) {
      await retained.close();
    }
    this.#open.clear();
    this.#newest = null;
    this.#corrupt.length = 0;
  }

  async #quarantine(
    sequence: number,
    problem: string,
    file: { readonly path: string; rename(to: string): Promise<void> },
  ): Promise<void> {
    const { fileSystem, directory } = this.#deps;
    const location = join(directory, fileName('quarantined', sequence));
    if (this.#corrupt.some((known) => known.location === location)) {
      return;
    }
    try {
      await file.rename(location);
      await fileSystem.syncDirectory(directory);
      this.#corrupt.push({ location, problem });
    } catch {
      this.#corrupt.push({ location: file.path, problem });
    }
  }
}

/** One complete snapshot. Its file is not removed while a reader has it pinned. */
export class RetainedSnapshot {
  readonly sequence: number;
  readonly snapshot: StoredSnapshot;
  /** Set once the file is known to be corrupt or missing. */
  corruption: CorruptionError | null = null;
  readonly #fileSystem: FileSystem;
  readonly #header: SnapshotFile['header'];
  #path: string;
  #file: Promise<OpenFile> | null = null;
  #pins = 0;
  #isRetired = false;
  #isClosed = false;

  constructor(fileSystem: FileSystem, sequence: number, { path, header, snapshot }: SnapshotFile) {
    this.#fileSystem = fileSystem;
    this.sequence = sequence;
    this.snapshot = snapshot;
    this.#header = header;
    this.#path = path;
  }

  get path(): string {
    return this.#path;
  }

  get isPinned(): boolean {
    return this.#pins > 0;
  }

  /** Keeps the file open until the matching `unpin`. Opens it, or takes ownership of `file` if that is given. */
  async pin(file?: OpenFile): Promise<void> {
    this.#pins += 1;
    this.#file ??= file === undefined ? this.#fileSystem.openForReading(this.#path) : Promise.resolve(file);
    try {
      await this.#file;
    } catch (error) {
      this.#file = null;
      await this.unpin();
      throw error;
    }
  }

  async unpin(): Promise<void> {
    this.#pins -= 1;
    // `close` has already removed a retired file, and a store that was opened since may have reused its name.
    if (this.#pins > 0 || this.#isClosed) {
      return;
    }
    await this.#closeFile();
    // A new reader may have arrived while the file was closing.
    if (this.#isRetired && this.#pins === 0) {
      await this.#remove();
    }
  }

  /** Removes the file now, or when its last reader closes. */
  async retire(): Promise<void> {
    this.#isRetired = true;
    if (this.#pins === 0) {
      await this.#remove();
    }
  }

  /** Renames the file. Open readers are not affected. */
  async rename(path: string): Promise<void> {
    await this.#fileSystem.rename(this.#path, path);
    this.#path = path;
  }

  /** Closes the file even if it is pinned. Open readers fail on their next read. */
  async close(): Promise<void> {
    this.#isClosed = true;
    await this.#closeFile();
    if (this.#isRetired) {
      await this.#remove();
    }
  }

  /**
   * Yields the payload from an offset on. The snapshot must be pinned. A read from offset 0 also verifies the checksum
   * of the entire snapshot.
   * @throws CorruptionError, which is also stored in `corruption`
   */
  async *chunks(fromOffset: number): AsyncGenerator<Uint8Array, void> {
    try {
      const file = await this.#openFile();
      const source = { path: this.#path, file, header: this.#header, sizeBytes: this.snapshot.sizeBytes };
      const chunks = fromOffset === 0 ? readChecked(source, this.snapshot) : readBlocks(source, fromOffset);
      for await (const chunk of chunks) {
        yield chunk;
        this.#checkOpen();
      }
    } catch (error) {
      // If the store was closed during the read, report that instead.
      this.#checkOpen();
      if (isCorruption(error)) {
        this.corruption ??= error;
      }
      throw error;
    }
  }

  async #openFile(): Promise<OpenFile> {
    this.#checkOpen();
    const file = await this.#file;
    if (file === null) {
      throw new SnapshotError(`snapshot ${this.snapshot.meta.id} is not open for reading`);
    }
    return file;
  }

  #checkOpen(): void {
    if (this.#isClosed) {
      throw new SnapshotError(`snapshot ${this.snapshot.meta.id}: the snapshot store is closed`);
    }
  }

  async #closeFile(): Promise<void> {
    const file = this.#file;
    this.#file = null;
    const opened = await file;
    await opened?.close().catch(() => {});
  }

  /** Removes the file. A failure is ignored, because the store removes obsolete files when it is next opened. */
  async #remove(): Promise<void> {
    await this.#fileSystem.remove(this.#path).catch(() => {});
  }
}

class FileSnapshotReader implements SnapshotReader {
  readonly #retained: RetainedSnapshot;
  readonly #onCorruption: (retained: RetainedSnapshot) => Promise<void>;
  #isClosed = false;

  /** `retained` must already be pinned for this reader. */
  constructor(retained: RetainedSnapshot, onCorruption: (retained: RetainedSnapshot) => Promise<void>) {
    this.#retained = retained;
    this.#onCorruption = onCorruption;
  }

  get snapshot(): StoredSnapshot {
    return this.#retained.snapshot;
  }

  /** @throws CorruptionError with the file and offset of the corruption, after the file has been quarantined */
  async *chunks(fromOffset: number): AsyncGenerator<Uint8Array, void> {
    this.#checkOpen();
    try {
      for await (const chunk of this.#retained.chunks(fromOffset)) {
        this.#checkOpen();
        yield chunk;
        this.#checkOpen();
      }
    } catch (error) {
      if (isCorruption(error)) {
        await this.#onCorruption(this.#retained);
      }
      throw error;
    }
  }

  async close(): Promise<void> {
    if (this.#isClosed) {
      return;
    }
    this.#isClosed = true;
    await this.#retained.unpin();
  }

  #checkOpen(): void {
    if (this.#isClosed) {
      throw new SnapshotError(`snapshot ${this.snapshot.meta.id} was closed while it was being read`);
    }
  }
}
