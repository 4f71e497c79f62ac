/** A `FileLogStore` on a simulated disk, with helpers to crash, reopen and modify it. */
import {
  type DiskFaults,
  type DiskOperation,
  systemError,
} from '../../../../../testing/src/simulated/disk/disk-faults.ts';
import { MemFileSystem } from '../../../../../testing/src/simulated/disk/mem-file-system.ts';
import { FileLogStore } from '../../../../src/adapters/storage/index.ts';
import { PREALLOCATED_NAME } from '../../../../src/adapters/storage/wal/log-format.ts';
import type { LogStoreState } from '../../../../src/base/ports/log-store.ts';
import type { Entry } from '../../../../src/core/entry.ts';
import { DIRECTORY, IMMEDIATE_TIMERS } from './conformance-fixtures.ts';

/** Segments of 4 KiB, so that a few entries fill several. */
const SEGMENT_BYTES = 4096;

/** Waits for far more microtasks than a disk operation takes. */
async function delay(): Promise<null> {
  for (let count = 0; count < 200; count += 1) {
    await null;
  }
  return null;
}

export class LogFixture {
  /** The disk operations so far. Tests reset this list. */
  operations: DiskOperation[] = [];
  /** Called before each disk operation. */
  onOperation: ((operation: DiskOperation) => void) | null = null;
  /** If true, the next sync fails, other than one of the preallocation in the background. */
  isSyncFailing = false;
  /** Operations on this file are delayed, so that concurrent operations on other files overtake them. */
  slowPath: string | null = null;
  /** The errors that the store passed to `onCleanupFailure`. */
  readonly cleanupFailures: unknown[] = [];
  fileSystem: MemFileSystem;
  #store: FileLogStore | null = null;

  constructor() {
    const faults: DiskFaults = {
      before: (operation) => {
        this.operations.push(operation);
        this.onOperation?.(operation);
        if (operation.path === this.slowPath) {
          return delay();
        }
        if (!this.isSyncFailing || !operation.type.startsWith('sync') || operation.path.endsWith(PREALLOCATED_NAME)) {
          return null;
        }
        this.isSyncFailing = false;
        return { error: systemError('EIO', operation), doneBytes: 0 };
      },
    };
    this.fileSystem = new MemFileSystem({ faults });
  }

  async open(nodeId = 1, newInstanceId: string = `instance-${nodeId}`): Promise<LogStoreState> {
    const { fileSystem } = this;
    const options = { directory: DIRECTORY, segmentBytes: SEGMENT_BYTES, fileSystem, timers: IMMEDIATE_TIMERS };
    this.#store = new FileLogStore(options);
    const onCleanupFailure = (error: unknown): void => void this.cleanupFailures.push(error);
    return await this.#store.open({ nodeId, clusterName: 'test', newInstanceId, onCleanupFailure });
  }

  get store(): FileLogStore {
    if (this.#store === null) {
      throw new Error('the store was not opened');
    }
    return this.#store;
  }

  /** Simulates a process exit without `close`, then opens a new store. */
  async killAndOpen(): Promise<LogStoreState> {
    this.fileSystem = this.fileSystem.kill();
    return await this.open();
  }

  async readAll(): Promise<readonly Entry[]> {
    return await this.store.read(1, Number.MAX_SAFE_INTEGER, Number.MAX_SAFE_INTEGER);
  }

  /** The segments, oldest first. */
  get segments(): readonly string[] {
    return this.fileSystem.filePaths().filter((path) => path.endsWith('.log'));
  }

  /** Creates or overwrites a file. */
  async put(path: string, bytes: Uint8Array): Promise<void> {
    const file = await this.fileSystem.openForWriting(path);
    await file.truncate(0);
    await file.write(0, bytes);
    await file.sync();
    await file.close();
  }
}
