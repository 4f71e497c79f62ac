/** The complete snapshots of a `FileSnapshotStore`: retention, pinning by readers, and quarantine of corrupt files. */

import { join } from 'node:path';
import { type CorruptionError, SnapshotError } from '../../base/errors.ts';
import type { FileSystem, OpenFile } from '../../ports/file-system.ts';
import type { CorruptSnapshot, SnapshotReader, StoredSnapshot } from '../../ports/snapshot-store.ts';
import { type DirectoryState, fileName } from './snapshot-directory.ts';
import { isCorruption, readBlocks, readChecked, type SnapshotFile } from './snapshot-file.ts';

interface RetainedSnapshotsDeps {
  readonly fileSystem: FileSystem;
  readonly directory: string;
  readonly keepOlder: number;
  /** Called when a reader finds a corrupt block. */
  readonly onCorruption: (retained: RetainedSnapshot) => Promise<void>;
}

export class RetainedSnapshots {
  readonly #deps: RetainedSnapshotsDeps;
  /** Oldest first. A snapshot that turns out to be corrupt stays in the list until it is discarded or superseded. */
  #list: RetainedSnapshot[] = [];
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
    this.#list = snapshots.map(({ sequence, file }) => new RetainedSnapshot(fileSystem, sequence, file));
    await this.#prune();
  }

  get list(): readonly RetainedSnapshot[] {
    return this.#list;
  }

  /** The corrupt files, oldest first. */
  get corrupt(): readonly CorruptSnapshot[] {
    return [...this.#corrupt];
  }

  /** `null` if the newest is corrupt. An older snapshot is not a substitute: callers rely on the newest's position. */
  newest(): RetainedSnapshot | null {
    const newest = this.#list.at(-1);
    return newest === undefined || newest.corruption !== null ? null : newest;
  }

  /** Adds a new snapshot, whose name must be durable, and removes those that exceed the retention limit. */
  async add(retained: RetainedSnapshot): Promise<void> {
    this.#list.push(retained);
    await this.#prune();
  }

  /** Returns a reader. The caller must have pinned the snapshot, and the reader unpins it on close. */
  read(retained: RetainedSnapshot): SnapshotReader {
    this.#open.add(retained);
    return new FileSnapshotReader(retained, this.#deps.onCorruption);
  }

  /** Renames a corrupt file so that it is neither used nor removed. It stays unused even if the rename fails. */
  async quarantine(retained: RetainedSnapshot): Promise<void> {
    if (retained.corruption !== null) {
      await this.#quarantine(retained.sequence, retained.corruption.message, retained);
    }
  }

  /** Drops the newest snapshot from the list, along with any corrupt snapshots directly before it. */
  discardNewest(): void {
    do {
      this.#list.pop();
    } while ((this.#list.at(-1)?.corruption ?? null) !== null);
  }

  async close(): Promise<void> {
    for (const retained of this.#open) {
      await retained.close();
    }
    this.#open.clear();
    this.#list = [];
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

  async #prune(): Promise<void> {
    const intact = this.#list.filter(({ corruption }) => corruption === null);
    this.#list = intact.slice(-1 - this.#deps.keepOlder);
    for (const retained of intact.slice(0, -this.#list.length)) {
      await retained.retire();
    }
    for (const retained of this.#open) {
      if (!retained.isPinned) {
        this.#open.delete(retained);
      }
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
    if (this.#pins > 0) {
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
      for await (const chunk of fromOffset === 0
        ? readChecked(source, this.snapshot)
        : readBlocks(source, fromOffset)) {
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
    await (await file)?.close().catch(() => {});
  }

  /** A failure is harmless: the next open removes the file. */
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
