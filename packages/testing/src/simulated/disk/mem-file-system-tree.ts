/** The directory tree of a `MemFileSystem`, which tracks durable and unsynced names, and path lookup in it. */

import type { Random } from 'zlayer-consensus/ports';
import { type DiskOperation, systemError } from './disk-faults.ts';
import { FileContent } from './mem-file-system-content.ts';

export type MemNode = MemFile | MemDirectory;

/** A file, independent of its name (an inode). A removed file exists until its last handle is closed. */
export class MemFile {
  readonly type = 'file';
  readonly content: FileContent;
  openHandles = 0;
  isRemoved = false;

  constructor(content: FileContent = new FileContent()) {
    this.content = content;
  }

  survivor(random: Random | null): MemFile {
    return new MemFile(this.content.survivor(random));
  }
}

/** An atomic change to the names in a directory. A `null` value removes the name. */
export type NameChange = ReadonlyMap<string, MemNode | null>;

interface PendingChange {
  readonly change: NameChange;
  /**
   * True if a sync of this change has failed. The change may still survive a crash, but no later sync makes it durable.
   */
  isLost: boolean;
}

export class MemDirectory {
  readonly type = 'directory';
  readonly #current: Map<string, MemNode>;
  readonly #durable: Map<string, MemNode>;
  #pending: PendingChange[] = [];

  constructor(entries: ReadonlyMap<string, MemNode> = new Map()) {
    this.#current = new Map(entries);
    this.#durable = new Map(entries);
  }

  /** The names, sorted. */
  get names(): readonly string[] {
    return [...this.#current.keys()].sort();
  }

  get(name: string): MemNode | undefined {
    return this.#current.get(name);
  }

  change(change: NameChange): void {
    apply(this.#current, change);
    this.#pending.push({ change, isLost: false });
  }

  sync(): void {
    for (const { change, isLost } of this.#pending) {
      if (!isLost) {
        apply(this.#durable, change);
      }
    }
    this.#pending = [];
  }

  failSync(): void {
    for (const pending of this.#pending) {
      pending.isLost = true;
    }
  }

  /** Yields all files in this subtree with their paths. */
  *files(path: string): Generator<readonly [string, MemFile], void> {
    for (const name of this.names) {
      const node = this.#current.get(name);
      if (node?.type === 'file') {
        yield [`${path}/${name}`, node];
      } else if (node !== undefined) {
        yield* node.files(`${path}/${name}`);
      }
    }
  }

  /**
   * Returns the directory after a power failure: the synced names, plus a prefix of later changes if `random` is given.
   */
  survivor(random: Random | null): MemDirectory {
    const count = random === null ? 0 : Math.floor(random.next() * (this.#pending.length + 1));
    const entries = new Map(this.#durable);
    for (const { change } of this.#pending.slice(0, count)) {
      apply(entries, change);
    }
    const names = [...entries.keys()].sort();
    const survivors = new Map<string, MemNode>();
    for (const name of names) {
      const node = entries.get(name);
      if (node !== undefined) {
        survivors.set(name, node.survivor(random));
      }
    }
    return new MemDirectory(survivors);
  }
}

function apply(entries: Map<string, MemNode>, change: NameChange): void {
  for (const [name, node] of change) {
    if (node === null) {
      entries.delete(name);
    } else {
      entries.set(name, node);
    }
  }
}

/** The result of looking up a name in a directory. */
export interface MemEntry {
  readonly parent: MemDirectory;
  readonly name: string;
  /** The file or directory with this name; `undefined` if the name does not exist. */
  readonly node: MemNode | undefined;
}

export function findEntry(root: MemDirectory, operation: DiskOperation): MemEntry {
  const names = namesOf(operation.path);
  const name = names.pop();
  if (name === undefined) {
    throw failure('EISDIR', operation);
  }
  const parent = asDirectory(walk(root, names), operation);
  return { parent, name, node: parent.get(name) };
}

export function findFile(root: MemDirectory, operation: DiskOperation): MemFile {
  const node = walk(root, namesOf(operation.path));
  if (node === undefined) {
    throw systemError('ENOENT', operation);
  }
  if (node.type !== 'file') {
    throw failure('EISDIR', operation);
  }
  return node;
}

export function findDirectory(root: MemDirectory, operation: DiskOperation): MemDirectory {
  return asDirectory(walk(root, namesOf(operation.path)), operation);
}

/** Returns `undefined` if the path does not exist. */
export function findNode(root: MemDirectory, path: string): MemNode | undefined {
  return walk(root, namesOf(path));
}

/** Splits a path into its components. */
export function namesOf(path: string): string[] {
  return path.split(/[\\/]/).filter((name) => name !== '' && name !== '.');
}

/** Creates an error like the one that Node.js throws for a failed system call. */
export function failure(code: string, { type, path }: DiskOperation): Error {
  return Object.assign(new Error(`${code}: ${type} '${path}'`), { code, syscall: type, path });
}

function asDirectory(node: MemNode | undefined, operation: DiskOperation): MemDirectory {
  if (node === undefined) {
    throw systemError('ENOENT', operation);
  }
  if (node.type !== 'directory') {
    throw failure('ENOTDIR', operation);
  }
  return node;
}

export function walk(root: MemDirectory, names: readonly string[]): MemNode | undefined {
  let node: MemNode | undefined = root;
  for (const name of names) {
    if (node?.type !== 'directory') {
      return undefined;
    }
    node = node.get(name);
  }
  return node;
}
