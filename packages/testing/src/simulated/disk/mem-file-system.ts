/** An in-memory file system that loses unsynced data in a simulated power failure. */

import type { FileSystem, OpenFile, Random } from 'zlayer-consensus/ports';
import { type DiskFault, type DiskFaults, type DiskOperation, NO_DISK_FAULTS, systemError } from './disk-faults.ts';
import { MemHandle, type MemHandleOwner } from './mem-file-system-handle.ts';
import {
  failure,
  findDirectory,
  findEntry,
  findFile,
  findNode,
  MemDirectory,
  MemFile,
  type MemNode,
  namesOf,
  walk,
} from './mem-file-system-tree.ts';

export interface MemFileSystemOptions {
  /**
   * The hook that injects faults. It is called before every operation except `exists`, `freeBytes`, `sizeBytes` and
   * `close`. A delayed operation takes effect after its delay.
   */
  readonly faults?: DiskFaults;
  /** Total capacity. A write that does not fit is cut short and fails with `ENOSPC`. */
  readonly capacityBytes?: number;
}

/**
 * As on a real file system, writes, renames and removals are visible immediately, but durable only after `sync` of the
 * file or `syncDirectory` of the directory. New directories are durable immediately, as the port requires. Data that a
 * failed sync should have written never becomes durable, even if a later sync succeeds.
 *
 * `crash` and `kill` return the file system that the next process sees. The old object and its handles then reject
 * every call, including calls in flight, so that the old process cannot affect the new one.
 *
 * The class is deterministic. Paths are separated by `/` or `\`, and renames must stay within one directory.
 */
export class MemFileSystem implements FileSystem {
  /** The total capacity. Tests may change it at any time. */
  capacityBytes: number;
  readonly #faults: DiskFaults;
  readonly #owner: MemHandleOwner;
  readonly #root: MemDirectory;
  readonly #handles = new Set<MemHandle>();
  #usedBytes = 0;
  #isDead = false;

  /** `root` is internal: the tree that the previous process left. */
  constructor(options: MemFileSystemOptions = {}, root: MemDirectory = new MemDirectory()) {
    const { faults = NO_DISK_FAULTS, capacityBytes = Number.POSITIVE_INFINITY } = options;
    this.#faults = faults;
    this.capacityBytes = capacityBytes;
    this.#root = root;
    for (const [, file] of root.files('')) {
      file.openHandles = 0;
      this.#usedBytes += file.content.sizeBytes;
    }
    this.#owner = {
      checkAlive: (operation) => this.#checkAlive(operation),
      before: (operation) => this.#before(operation),
      freeBytes: () => this.capacityBytes - this.#usedBytes,
      use: (bytes) => {
        this.#usedBytes += bytes;
      },
      hold: (handle) => void this.#handles.add(handle),
      release: (handle, file) => this.#release(handle, file),
    };
  }

  /** The size of all files, including removed files that are still open. */
  get usedBytes(): number {
    return this.#usedBytes;
  }

  /**
   * Simulates a power failure. Without `random`, all unsynced data is lost. With it, any subset of a file's unsynced
   * sectors may survive, and any prefix of a directory's unsynced changes.
   */
  crash(random: Random | null = null): MemFileSystem {
    return this.#successor(this.#root.survivor(random));
  }

  /** Simulates a process kill. The page cache survives, and unsynced data stays unsynced. */
  kill(): MemFileSystem {
    return this.#successor(this.#root);
  }

  /** Corrupts a file by flipping the bit at the given bit offset. */
  flipBit(path: string, position: number): void {
    findFile(this.#root, { type: 'write', path, bytes: 0 }).content.flipBit(position);
  }

  /** Replaces bytes of a file, on the disk and in the page cache. */
  overwrite(path: string, position: number, bytes: Uint8Array): void {
    const { content } = findFile(this.#root, { type: 'write', path, bytes: 0 });
    content.write(position, bytes);
    content.sync();
  }

  /** Returns an independent copy of the synced data, like a volume snapshot. */
  copy(): MemFileSystem {
    return new MemFileSystem({ faults: this.#faults, capacityBytes: this.capacityBytes }, this.#root.survivor(null));
  }

  /** Returns the paths of all files, sorted. */
  filePaths(): readonly string[] {
    return [...this.#root.files('')].map(([path]) => path);
  }

  /** Returns the path by which each handle that is still open was opened. The file may have been removed since. */
  openPaths(): readonly string[] {
    return [...this.#handles].map(({ path }) => path);
  }

  /** Returns a copy of a file as readers see it. */
  fileBytes(path: string): Uint8Array {
    const { content } = findFile(this.#root, { type: 'read', path, bytes: 0 });
    return content.read(0, content.sizeBytes);
  }

  async makeDirectory(path: string): Promise<void> {
    const operation = await this.#begin('make-directory', path);
    let parent = this.#root;
    for (const name of namesOf(path)) {
      let node = parent.get(name);
      if (node?.type === 'file') {
        throw failure('ENOTDIR', operation);
      }
      if (node === undefined) {
        node = new MemDirectory();
        parent.change(new Map([[name, node]]));
        parent.sync();
      }
      parent = node;
    }
  }

  async list(path: string): Promise<readonly string[]> {
    return findDirectory(this.#root, await this.#begin('list', path)).names;
  }

  /** Like a lookup in the kernel's cache, this call takes no time and is not subject to faults. */
  async exists(path: string): Promise<boolean> {
    this.#checkAlive({ type: 'list', path, bytes: 0 });
    return walk(this.#root, namesOf(path)) !== undefined;
  }

  async openForReading(path: string): Promise<OpenFile> {
    const operation = await this.#begin('open', path);
    return new MemHandle({ file: findFile(this.#root, operation), path, isWritable: false }, this.#owner);
  }

  async openForWriting(path: string): Promise<OpenFile> {
    const operation = await this.#begin('open', path);
    const { parent, name, node } = findEntry(this.#root, operation);
    if (node === undefined) {
      parent.change(new Map([[name, new MemFile()]]));
    }
    return new MemHandle({ file: findFile(this.#root, operation), path, isWritable: true }, this.#owner);
  }

  async openForDurableWriting(path: string): Promise<OpenFile> {
    const operation = await this.#begin('open', path);
    const file = findFile(this.#root, operation);
    return new MemHandle({ file, path, isWritable: true, isDurable: true }, this.#owner);
  }

  async rename(from: string, to: string): Promise<void> {
    const operation = await this.#begin('rename', from);
    const { parent, name, node } = findEntry(this.#root, operation);
    const target = findEntry(this.#root, { ...operation, path: to });
    if (node === undefined) {
      throw systemError('ENOENT', operation);
    }
    if (target.parent !== parent) {
      throw failure('EXDEV', operation);
    }
    if (target.name === name) {
      return;
    }
    this.#replaceTarget(operation, node, target.node);
    const change: [string, MemNode | null][] = [
      [name, null],
      [target.name, node],
    ];
    parent.change(new Map(change));
  }

  async freeBytes(path: string): Promise<number> {
    this.#checkAlive({ type: 'list', path, bytes: 0 });
    return this.capacityBytes - this.#usedBytes;
  }

  async remove(path: string): Promise<void> {
    const operation = await this.#begin('remove', path);
    if (findNode(this.#root, path) === undefined) {
      return;
    }
    const { parent, name, node } = findEntry(this.#root, operation);
    if (node !== undefined) {
      this.#removeNode(parent, name, node);
    }
  }

  async syncDirectory(path: string): Promise<void> {
    const operation: DiskOperation = { type: 'sync-directory', path, bytes: 0 };
    const fault = await this.#before(operation);
    const directory = findDirectory(this.#root, operation);
    if (fault !== null) {
      directory.failSync();
      throw fault.error;
    }
    directory.sync();
  }

  /** Starts an operation that has no effect if it fails. */
  async #begin(type: DiskOperation['type'], path: string): Promise<DiskOperation> {
    const operation: DiskOperation = { type, path, bytes: 0 };
    const fault = await this.#before(operation);
    if (fault !== null) {
      throw fault.error;
    }
    return operation;
  }

  async #before(operation: DiskOperation): Promise<DiskFault | null> {
    this.#checkAlive(operation);
    const fault = await this.#faults.before(operation);
    this.#checkAlive(operation);
    return fault;
  }

  #checkAlive(operation: DiskOperation): void {
    if (this.#isDead) {
      throw failure('EBADF', operation);
    }
  }

  #successor(root: MemDirectory): MemFileSystem {
    this.#isDead = true;
    return new MemFileSystem({ faults: this.#faults, capacityBytes: this.capacityBytes }, root);
  }

  #replaceTarget(operation: DiskOperation, node: MemNode, replaced: MemNode | undefined): void {
    if (replaced === undefined) {
      return;
    }
    if (replaced.type !== node.type) {
      throw failure(replaced.type === 'file' ? 'ENOTDIR' : 'EISDIR', operation);
    }
    if (replaced.type === 'directory' && replaced.names.length > 0) {
      throw failure('ENOTEMPTY', operation);
    }
    if (replaced.type === 'file') {
      this.#forget(replaced);
    }
  }

  /** Removes a tree bottom-up, so that a crash can leave part of it. */
  #removeNode(parent: MemDirectory, name: string, node: MemNode): void {
    if (node.type === 'file') {
      this.#forget(node);
    } else {
      for (const child of node.names) {
        const inner = node.get(child);
        if (inner !== undefined) {
          this.#removeNode(node, child, inner);
        }
      }
    }
    parent.change(new Map([[name, null]]));
  }

  #forget(file: MemFile): void {
    file.isRemoved = true;
    if (file.openHandles === 0) {
      this.#usedBytes -= file.content.sizeBytes;
    }
  }

  #release(handle: MemHandle, file: MemFile): void {
    this.#handles.delete(handle);
    if (this.#isDead) {
      return;
    }
    file.openHandles -= 1;
    if (file.isRemoved && file.openHandles === 0) {
      this.#usedBytes -= file.content.sizeBytes;
    }
  }
}
