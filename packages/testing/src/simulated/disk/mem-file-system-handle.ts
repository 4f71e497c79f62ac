/** An open file of a `MemFileSystem`. */

import type { OpenFile } from 'zlayer-consensus/ports';
import { type DiskFault, type DiskOperation, systemError } from './disk-faults.ts';
import type { MemFile } from './mem-file-system-tree.ts';

/** The part of the file system that its handles use. */
export interface MemHandleOwner {
  /** Throws if the file system has crashed. */
  checkAlive(operation: DiskOperation): void;
  /**
   * Called before each operation. Resolves with the fault to inject, or `null`. Rejects if the file system has crashed.
   */
  before(operation: DiskOperation): Promise<DiskFault | null>;
  freeBytes(): number;
  /** Adds `bytes` to the used disk space. A negative number frees space. */
  use(bytes: number): void;
  /** Called when a handle is opened. */
  hold(handle: MemHandle): void;
  /** Called when a handle of the file is closed. */
  release(handle: MemHandle, file: MemFile): void;
}

export interface MemHandleDeps {
  readonly file: MemFile;
  readonly path: string;
  readonly isWritable: boolean;
  /** If true, every write syncs its own bytes, but no others. Default false. */
  readonly isDurable?: boolean;
}

export class MemHandle implements OpenFile {
  readonly #deps: MemHandleDeps;
  readonly #owner: MemHandleOwner;
  #isClosed = false;

  constructor(deps: MemHandleDeps, owner: MemHandleOwner) {
    this.#deps = deps;
    this.#owner = owner;
    deps.file.openHandles += 1;
    owner.hold(this);
  }

  get path(): string {
    return this.#deps.path;
  }

  async sizeBytes(): Promise<number> {
    this.#checkOpen();
    this.#owner.checkAlive({ type: 'read', path: this.#deps.path, bytes: 0 });
    return this.#deps.file.content.sizeBytes;
  }

  async read(position: number, length: number): Promise<Uint8Array> {
    const fault = await this.#before('read', length);
    if (fault !== null) {
      throw fault.error;
    }
    return this.#deps.file.content.read(position, length);
  }

  async write(position: number, bytes: Uint8Array): Promise<void> {
    const fault = await this.#before('write', bytes.byteLength);
    if (fault !== null) {
      this.#put(position, bytes.subarray(0, fault.doneBytes));
      throw fault.error;
    }
    const writtenBytes = this.#put(position, bytes);
    if (writtenBytes < bytes.byteLength) {
      throw this.#noSpace('write', bytes.byteLength);
    }
    if (this.#deps.isDurable === true) {
      await this.#beforeSync();
      this.#deps.file.content.syncRange(position, bytes.byteLength);
    }
  }

  async truncate(sizeBytes: number): Promise<void> {
    const fault = await this.#before('truncate', 0);
    if (fault !== null) {
      throw fault.error;
    }
    const { content } = this.#deps.file;
    const growth = sizeBytes - content.sizeBytes;
    if (growth > Math.max(0, this.#owner.freeBytes())) {
      throw this.#noSpace('truncate', 0);
    }
    content.truncate(sizeBytes);
    this.#owner.use(growth);
  }

  async sync(): Promise<void> {
    await this.#beforeSync();
    this.#deps.file.content.sync();
  }

  async close(): Promise<void> {
    if (this.#isClosed) {
      return;
    }
    this.#isClosed = true;
    this.#owner.release(this, this.#deps.file);
  }

  async #beforeSync(): Promise<void> {
    const fault = await this.#before('sync', 0);
    if (fault !== null) {
      this.#deps.file.content.failSync(fault.doneBytes);
      throw fault.error;
    }
  }

  /** Writes as many bytes as fit, and returns that number. */
  #put(position: number, bytes: Uint8Array): number {
    const { content } = this.#deps.file;
    const sizeBefore = content.sizeBytes;
    const maxSizeBytes = sizeBefore + Math.max(0, this.#owner.freeBytes());
    const spaceBytes = Math.max(0, maxSizeBytes - position);
    const fitting = bytes.subarray(0, spaceBytes);
    content.write(position, fitting);
    this.#owner.use(content.sizeBytes - sizeBefore);
    return fitting.byteLength;
  }

  async #before(type: 'read' | 'write' | 'truncate' | 'sync', bytes: number): Promise<DiskFault | null> {
    this.#checkOpen();
    if (type !== 'read' && !this.#deps.isWritable) {
      throw this.#badDescriptor(`${type}: opened for reading`);
    }
    const fault = await this.#owner.before({ type, path: this.#deps.path, bytes });
    this.#checkOpen();
    return fault;
  }

  #checkOpen(): void {
    if (this.#isClosed) {
      throw this.#badDescriptor('closed');
    }
  }

  #badDescriptor(why: string): Error {
    return Object.assign(new Error(`EBADF: '${this.#deps.path}': ${why}`), { code: 'EBADF', path: this.#deps.path });
  }

  #noSpace(type: 'write' | 'truncate', bytes: number): Error {
    return systemError('ENOSPC', { type, path: this.#deps.path, bytes });
  }
}
