/** The complete snapshots of a store: which there are, which may go, and which are damaged. */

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
  /** Somebody read damaged bytes. */
  readonly onCorruption: (retained: RetainedSnapshot) => Promise<void>;
}

export class RetainedSnapshots {
  readonly #deps: RetainedSnapshotsDeps;
  /** Oldest first. One that was found damaged stays in its place until it is discarded or replaced. */
  #list: RetainedSnapshot[] = [];
  /** All that may still have their file open. */
  readonly #open = new Set<RetainedSnapshot>();
  readonly #damaged: CorruptSnapshot[] = [];

  constructor(deps: RetainedSnapshotsDeps) {
    this.#deps = deps;
  }

  /** Takes over what was found; too old ones are removed, so the directory must be synced before. */
  async load({ snapshots, damaged }: DirectoryState): Promise<void> {
    const { fileSystem } = this.#deps;
    this.#damaged.length = 0;
    for (const { sequence, location, problem, isQuarantined } of damaged) {
      if (isQuarantined) {
        this.#damaged.push({ location, problem });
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

  /** Oldest first. */
  get damaged(): readonly CorruptSnapshot[] {
    return [...this.#damaged];
  }

  /** `null` if the newest is damaged. An older one is no substitute, as callers rely on what the newest covers. */
  newest(): RetainedSnapshot | null {
    const newest = this.#list.at(-1);
    return newest === undefined || newest.corruption !== null ? null : newest;
  }

  /** Adds a newer one, whose name is on the disk. */
  async add(retained: RetainedSnapshot): Promise<void> {
    this.#list.push(retained);
    await this.#prune();
  }

  /** A reader of a snapshot that is pinned for it. */
  read(retained: RetainedSnapshot): SnapshotReader {
    this.#open.add(retained);
    return new FileSnapshotReader(retained, this.#deps.onCorruption);
  }

  /** Renames a damaged file so that it is neither used nor removed. It stays unused even if that fails. */
  async quarantine(retained: RetainedSnapshot): Promise<void> {
    if (retained.corruption !== null) {
      await this.#quarantine(retained.sequence, retained.corruption.message, retained);
    }
  }

  /** Forgets the newest one, and any before it that is damaged too. */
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
    this.#damaged.length = 0;
  }

  async #quarantine(
    sequence: number,
    problem: string,
    file: { readonly path: string; rename(to: string): Promise<void> },
  ): Promise<void> {
    const { fileSystem, directory } = this.#deps;
    const location = join(directory, fileName('damaged', sequence));
    if (this.#damaged.some((known) => known.location === location)) {
      return;
    }
    try {
      await file.rename(location);
      await fileSystem.syncDirectory(directory);
      this.#damaged.push({ location, problem });
    } catch {
      this.#damaged.push({ location: file.path, problem });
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

export class RetainedSnapshot {
  readonly sequence: number;
  readonly snapshot: StoredSnapshot;
  /** What was found wrong with its bytes. */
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

  /** Opens the file, or takes it over open, and holds it until `unpin`. */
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

  /** It is not among those that are retained any more: removed now, or when the last reader is gone. */
  async retire(): Promise<void> {
    this.#isRetired = true;
    if (this.#pins === 0) {
      await this.#remove();
    }
  }

  /** Another name for the same file: its readers go on. */
  async rename(path: string): Promise<void> {
    await this.#fileSystem.rename(this.#path, path);
    this.#path = path;
  }

  /** Takes the file away from its readers. */
  async close(): Promise<void> {
    this.#isClosed = true;
    await this.#closeFile();
    if (this.#isRetired) {
      await this.#remove();
    }
  }

  /**
   * The bytes from an offset on, while it is pinned. The whole of them is also compared with the checksum over all.
   * @throws CorruptionError, which is retained as `corruption`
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

  /** @throws CorruptionError naming file and byte where it is damaged; the store has set it aside by then */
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
      throw new SnapshotError(`snapshot ${this.snapshot.meta.id} was closed while it was read`);
    }
  }
}
