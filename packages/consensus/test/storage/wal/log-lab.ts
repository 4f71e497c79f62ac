/** A log in files on a simulated disk, and what is done to both. */
import {
  type DiskFaults,
  type DiskOperation,
  systemError,
} from '../../../../testing/src/simulated/disk/disk-faults.ts';
import { MemFileSystem } from '../../../../testing/src/simulated/disk/mem-file-system.ts';
import type { Entry } from '../../../src/core/entry.ts';
import type { LogStoreState } from '../../../src/ports/log-store.ts';
import { FileLogStore } from '../../../src/storage/wal/index.ts';
import { DIRECTORY, QUICK_TIMERS } from './log-place.ts';

/** Segments of 4 KiB, so that a few entries fill several. */
const SEGMENT_BYTES = 4096;

export class LogLab {
  /** What was done on the disk since it was last emptied. */
  operations: DiskOperation[] = [];
  /** Does the next sync fail? */
  isSyncFailing = false;
  fileSystem: MemFileSystem;
  #store: FileLogStore | null = null;

  constructor() {
    const faults: DiskFaults = {
      before: (operation) => {
        this.operations.push(operation);
        if (!this.isSyncFailing || !operation.type.startsWith('sync')) {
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
    const options = { directory: DIRECTORY, segmentBytes: SEGMENT_BYTES, fileSystem, timers: QUICK_TIMERS };
    this.#store = new FileLogStore(options);
    return await this.#store.open({ nodeId, clusterName: 'test', newInstanceId });
  }

  get store(): FileLogStore {
    if (this.#store === null) {
      throw new Error('the store was not opened');
    }
    return this.#store;
  }

  /** The process ends without closing the store. */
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

  /** Puts a file in place, or other content into one. */
  async put(path: string, bytes: Uint8Array): Promise<void> {
    const file = await this.fileSystem.openForWriting(path);
    await file.truncate(0);
    await file.write(0, bytes);
    await file.sync();
    await file.close();
  }
}
