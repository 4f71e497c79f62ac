/** The disk of one simulated node: the real stores over a simulated file system. */

import type { AppliedState, FileSystem, NodeStorage, OpenFile } from 'zlayer-consensus/ports';
import { NO_LOG_ID } from 'zlayer-consensus/ports';
import { FileLogStore, FileSnapshotStore } from 'zlayer-consensus/storage/files';
import {
  BATCH_HEADER_BYTES,
  batchAt,
  batchesFrom,
  decodeHighWaterMark,
  HIGH_WATER_NAME,
  putEndMarker,
  readSegmentHeader,
  SEGMENT_HEADER_BYTES,
} from 'zlayer-consensus/test-support';
import { corruptionErrorIn } from 'zlayer-consensus/toolkit';
import type { SeededRandom } from '../../seeded-random.ts';
import type { SimProcess } from '../time/sim-process.ts';
import { DiskConditions } from './disk-conditions.ts';
import type { DiskFaults } from './disk-faults.ts';
import { MemFileSystem } from './mem-file-system.ts';

/**
 * Wraps a file system so that its calls never settle once the process has died. Code of a dead process may still run
 * until its next await, and must not see errors that a real process would never see.
 */
function processFileSystem(inner: FileSystem, process: SimProcess, conditions: DiskConditions): FileSystem {
  const alive: WhileAlive = async (call) => {
    try {
      const result = await call();
      return process.isAlive ? result : await new Promise<never>(() => undefined);
    } catch (error) {
      return process.isAlive ? Promise.reject(error) : await new Promise<never>(() => undefined);
    }
  };
  const opened = async (open: () => Promise<OpenFile>): Promise<OpenFile> => processFile(await alive(open), alive);
  return {
    makeDirectory: (path) => alive(() => inner.makeDirectory(path)),
    exists: (path) => alive(() => inner.exists(path)),
    list: (path) => alive(() => inner.list(path)),
    openForReading: (path) => opened(() => inner.openForReading(path)),
    openForWriting: (path) => opened(() => inner.openForWriting(path)),
    openForDurableWriting: (path) => opened(() => inner.openForDurableWriting(path)),
    rename: (from, to) => alive(() => inner.rename(from, to)),
    remove: (path) => alive(() => inner.remove(path)),
    freeBytes: async () => conditions.freeBytes,
    syncDirectory: (path) => alive(() => inner.syncDirectory(path)),
  };
}

type WhileAlive = <T>(call: () => Promise<T>) => Promise<T>;

function processFile(inner: OpenFile, alive: WhileAlive): OpenFile {
  return {
    sizeBytes: () => alive(() => inner.sizeBytes()),
    read: (position, length) => alive(() => inner.read(position, length)),
    write: (position, bytes) => alive(() => inner.write(position, bytes)),
    truncate: (sizeBytes) => alive(() => inner.truncate(sizeBytes)),
    sync: () => alive(() => inner.sync()),
    close: () => alive(() => inner.close()),
  };
}

export interface SimDiskDeps {
  readonly random: SeededRandom;
  /** The maximum sync latency without faults. */
  readonly syncMaxMs: number;
}

/**
 * A way to damage the end of the log, which is written in batches:
 * - `flip`: one bit of the last batch, or of the end marker, is wrong.
 * - `zero`: the last batches read as zeros.
 * - `drop`: the disk acknowledged the last batches and did not write them.
 */
export type TailFault = 'flip' | 'zero' | 'drop';

/** At most this many batches are zeroed or dropped. */
const LOST_BATCHES_MAX = 3;

const SNAPSHOT_DIRECTORY = '/snapshots';
const LOG_DIRECTORY = '/log';

/** The size of a log segment. It is small, so that nodes create and recycle many segments. */
const SEGMENT_BYTES: number = 64 * 1024;

export class SimDisk<State = never> {
  readonly conditions: DiskConditions;
  /** The storage of a durable state machine. */
  readonly stateDisk: StateDisk<State>;
  readonly #random: SeededRandom;
  #fileSystem: MemFileSystem;

  constructor({ random, syncMaxMs }: SimDiskDeps) {
    this.#random = random;
    this.conditions = new DiskConditions(random.fork('conditions'), syncMaxMs);
    this.stateDisk = new StateDisk(this.conditions);
    this.#fileSystem = new MemFileSystem({ faults: this.conditions });
  }

  /** Creates the stores for a new process. */
  openStores(process: SimProcess): NodeStorage {
    const inner = this.#fileSystem;
    const fileSystem = this.fileSystemOf(process);
    return {
      logStore: new FileLogStore({
        directory: LOG_DIRECTORY,
        segmentBytes: SEGMENT_BYTES,
        fileSystem,
        timers: process,
      }),
      snapshotStore: new FileSnapshotStore({ directory: SNAPSHOT_DIRECTORY, fileSystem: inner, blockBytes: 512 }),
    };
  }

  /**
   * Returns the disk's file system as a process sees it: its calls take time, and never settle once the process has
   * died.
   */
  fileSystemOf(process: SimProcess): FileSystem {
    this.conditions.attach(process);
    return processFileSystem(this.#fileSystem, process, this.conditions);
  }

  /** Returns the paths of the files that the current process has open. */
  openPaths(): readonly string[] {
    return this.#fileSystem.openPaths();
  }

  /** Flips a bit in the log or in a snapshot. Returns false if there is no data to corrupt. */
  flipBit(): boolean {
    const paths = this.#fileSystem.filePaths().filter((path) => this.#flippableBytes(path) > 0);
    if (paths.length === 0) {
      return false;
    }
    const path = this.#random.pick(paths);
    this.#fileSystem.flipBit(path, this.#random.below(this.#flippableBytes(path) * 8));
    return true;
  }

  /**
   * True if the log's high-water mark cannot be decoded, for example after a short write. The high-water mark is a file
   * that records how far the log was written.
   */
  isHighWaterMarkCorrupt(): boolean {
    const path = this.#fileSystem.filePaths().findLast((each) => each.endsWith('.log'));
    if (path === undefined) {
      return false;
    }
    const { storeCrc } = readSegmentHeader(this.#fileSystem.fileBytes(path), corruptionErrorIn('segment'));
    return decodeHighWaterMark(this.#fileSystem.fileBytes(`${LOG_DIRECTORY}/${HIGH_WATER_NAME}`), storeCrc) === null;
  }

  /**
   * Corrupts or removes the last writes to the log, in a way that the log can detect. For `drop`, the log's high-water
   * mark must already cover the writes, because nothing else reveals that they are missing. Returns false if there are
   * no suitable writes.
   */
  corruptTail(fault: TailFault, directory: string = LOG_DIRECTORY): boolean {
    const path = this.#fileSystem.filePaths().findLast((each) => each.startsWith(directory) && each.endsWith('.log'));
    if (path === undefined) {
      return false;
    }
    const bytes = this.#fileSystem.fileBytes(path);
    const { crc, firstBatch, storeCrc } = readSegmentHeader(bytes, corruptionErrorIn('segment'));
    // The first batch is spared, because it holds the index of the segment, without which the log does not open.
    const batches = [...batchesFrom(bytes, { offset: SEGMENT_HEADER_BYTES, batchNumber: firstBatch }, crc)].slice(1);
    const count = fault === 'flip' ? 1 : 1 + this.#random.below(LOST_BATCHES_MAX);
    const [first, last] = [batches.slice(-count)[0], batches.at(-1)];
    const mark = decodeHighWaterMark(this.#fileSystem.fileBytes(`${directory}/${HIGH_WATER_NAME}`), storeCrc);
    if (first === undefined || last === undefined || mark === null) {
      return false;
    }
    const start = first.start - BATCH_HEADER_BYTES;
    const tail = new Uint8Array(last.end + BATCH_HEADER_BYTES - start);
    if (fault === 'flip') {
      // If a torn batch follows, the flip would corrupt the middle of the log instead of its tail.
      if (batchAt(bytes, last.end, crc) !== null) {
        return false;
      }
      this.#fileSystem.flipBit(path, 8 * start + this.#random.below(8 * tail.byteLength));
      return true;
    }
    if (fault === 'drop') {
      if (mark.batchNumber < first.number) {
        return false;
      }
      putEndMarker(tail, { number: first.number - 1, upTo: NO_LOG_ID }, crc);
    }
    this.#fileSystem.overwrite(path, start, tail);
    return true;
  }

  /** Copies the disk. The returned function restores the copy; call it once, while no process is running. */
  snapshot(): () => void {
    const files = this.#fileSystem.copy();
    const state = this.stateDisk.saved;
    return () => {
      this.#fileSystem = files;
      this.stateDisk.rollBack(state);
    };
  }

  /**
   * Returns how many bytes at the start of a file `flipBit` may corrupt. The last batch of a segment is left to
   * `corruptTail`, because damage there has a different effect: the node recovers from it instead of failing to start.
   */
  #flippableBytes(path: string): number {
    const bytes = this.#fileSystem.fileBytes(path);
    if (path.includes(SNAPSHOT_DIRECTORY)) {
      return bytes.byteLength;
    }
    if (!path.endsWith('.log')) {
      return 0;
    }
    const { crc, firstBatch } = readSegmentHeader(bytes, corruptionErrorIn('segment'));
    const batches = [...batchesFrom(bytes, { offset: SEGMENT_HEADER_BYTES, batchNumber: firstBatch }, crc)];
    return batches.at(-2)?.end ?? 0;
  }

  /** Simulates a process kill, which preserves unsynced data, or a power failure, which loses some or all of it. */
  crash(mayCutPower = true): void {
    const random = this.#random;
    this.stateDisk.crash(random.chance(0.5));
    const before = this.#fileSystem;
    const isPowerCut = mayCutPower && !random.chance(0.5);
    if (isPowerCut) {
      const keepsSomeUnflushed = random.chance(0.5);
      this.#fileSystem = before.crash(keepsSomeUnflushed ? random : null);
    } else {
      this.#fileSystem = before.kill();
    }
  }
}

/** A state and its applied position, which are saved atomically. */
export interface SavedState<State> {
  readonly state: State;
  readonly applied: AppliedState;
}

/** The part of a simulated disk that holds the state of a durable state machine. */
export class StateDisk<State> {
  readonly #faults: DiskFaults;
  #saved: SavedState<State> | null = null;
  #inFlight: SavedState<State> | null = null;

  constructor(faults: DiskFaults) {
    this.#faults = faults;
  }

  get saved(): SavedState<State> | null {
    return this.#saved;
  }

  /** Resolves once the state is durable. The caller must not modify it afterwards. */
  async save(next: SavedState<State>): Promise<void> {
    this.#inFlight = next;
    const fault = await this.#faults.before({ type: 'commit', path: 'state', bytes: 0 });
    if (fault !== null) {
      throw fault.error;
    }
    this.#saved = next;
    this.#inFlight = null;
  }

  /** Replaces the saved state with an earlier one. */
  rollBack(saved: SavedState<State> | null): void {
    this.#saved = saved;
  }

  /** Simulates a crash. A save in flight either completes or is lost. */
  crash(isLastSaveDone: boolean): void {
    if (isLastSaveDone && this.#inFlight !== null) {
      this.#saved = this.#inFlight;
    }
    this.#inFlight = null;
  }
}
