/** The disk of one simulated node: the real stores over a simulated file system. */

import type { AppliedState, FileSystem, NodeStorage, OpenFile } from 'zlayer-consensus/ports';
import { FileLogStore, FileSnapshotStore } from 'zlayer-consensus/storage/files';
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

export const SNAPSHOT_DIRECTORY = '/snapshots';
export const LOG_DIRECTORY = '/log';

/** The size of a log segment. It is small, so that nodes create and recycle many segments. */
const SEGMENT_BYTES: number = 64 * 1024;

export class SimDisk<State = never> {
  readonly conditions: DiskConditions;
  /** The storage of a durable state machine. */
  readonly stateDisk: StateDisk<State>;
  /** The source of all random choices about this disk. */
  readonly random: SeededRandom;
  #fileSystem: MemFileSystem;

  constructor({ random, syncMaxMs }: SimDiskDeps) {
    this.random = random;
    this.conditions = new DiskConditions(random.fork('conditions'), syncMaxMs);
    this.stateDisk = new StateDisk(this.conditions);
    this.#fileSystem = new MemFileSystem({ faults: this.conditions });
  }

  /** The files as they are now. A crash replaces this object. */
  get files(): MemFileSystem {
    return this.#fileSystem;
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

  /** Copies the disk. The returned function restores the copy; call it once, while no process is running. */
  snapshot(): () => void {
    const files = this.#fileSystem.copy();
    const state = this.stateDisk.saved;
    return () => {
      this.#fileSystem = files;
      this.stateDisk.rollBack(state);
    };
  }

  /** Simulates a process kill, which preserves unsynced data, or a power failure, which loses some or all of it. */
  crash(mayCutPower = true): void {
    const random = this.random;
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
