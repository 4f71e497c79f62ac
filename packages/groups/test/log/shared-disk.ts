/** A shared log on a simulated disk, with helpers to open groups, crash and restart. */

import type { Clock, Timers } from '../../../consensus/src/base/ports/clock.ts';
import type { LogStore, LogStoreState } from '../../../consensus/src/base/ports/log-store.ts';
import type { SnapshotStore } from '../../../consensus/src/base/ports/snapshot-store.ts';
import { SeededRandom } from '../../../testing/src/seeded-random.ts';
import type { DiskOperation } from '../../../testing/src/simulated/disk/disk-faults.ts';
import { MemFileSystem } from '../../../testing/src/simulated/disk/mem-file-system.ts';
import { FaultSwitch } from '../../../testing/test/support/fault-switch.ts';
import { type GroupId, type InitialGroup, openSharedLog, type SharedLog } from '../../src/log/shared-log.ts';

export const OWNER = { nodeId: 7, clusterName: 'test' } as const;

export const INITIAL: InitialGroup = { instanceId: 'replica', clusterId: null, firstEntry: null };

export const STOPPED_CLOCK: Clock = { nowMs: () => 0, wallMs: () => 0 };

/** Timers that fire only in `fire`. */
export class ManualTimers implements Timers {
  readonly #callbacks = new Set<() => void>();

  setTimer(_delayMs: number, callback: () => void): { cancel(): void } {
    this.#callbacks.add(callback);
    return { cancel: () => void this.#callbacks.delete(callback) };
  }

  scheduleImmediate(callback: () => void): void {
    setImmediate(callback);
  }

  fire(): void {
    for (const callback of [...this.#callbacks]) {
      this.#callbacks.delete(callback);
      callback();
    }
  }
}

export interface Replica {
  readonly store: LogStore;
  readonly state: LogStoreState;
  readonly snapshots: SnapshotStore;
}

export async function openReplica(log: SharedLog, group: GroupId, initial: InitialGroup = INITIAL): Promise<Replica> {
  const { logStore: store, snapshotStore: snapshots } = log.storage(group, initial);
  const state = await store.open({ ...OWNER, newInstanceId: 'unused' });
  await snapshots.open(state.identity).catch(async (error: unknown) => {
    await store.close();
    throw error;
  });
  return { store, state, snapshots };
}

export interface SharedDiskOptions {
  readonly checkpointBytes?: number;
  readonly segmentBytes?: number;
  /** Default: `STOPPED_CLOCK`, with which background work never yields. */
  readonly clock?: Clock;
}

export class SharedDisk {
  readonly faults: FaultSwitch = new FaultSwitch();
  /** The errors that the shared logs passed to `onFailure`. */
  readonly failures: unknown[] = [];
  /** The disk operations so far. Tests reset this list. */
  operations: DiskOperation[] = [];
  /** Operations on the archive wait for this promise. */
  archiveGate: Promise<null> | null = null;
  timers: ManualTimers = new ManualTimers();
  fileSystem: MemFileSystem;
  readonly #options: SharedDiskOptions;
  #startCount = 0;

  constructor(options: SharedDiskOptions = {}) {
    this.#options = options;
    const before = (operation: DiskOperation): ReturnType<FaultSwitch['before']> => {
      this.operations.push(operation);
      return (operation.path.includes('/archive/') ? this.archiveGate : null) ?? this.faults.before(operation);
    };
    this.fileSystem = new MemFileSystem({ faults: { before } });
  }

  open(owner: { readonly nodeId: number; readonly clusterName: string } = OWNER): Promise<SharedLog> {
    const { fileSystem } = this;
    this.#startCount += 1;
    this.timers = new ManualTimers();
    return openSharedLog({
      directory: '/host',
      segmentBytes: 256 * 1024,
      clock: STOPPED_CLOCK,
      ...this.#options,
      ...owner,
      fileSystem,
      newInstanceId: `store-${this.#startCount}`,
      timers: this.timers,
      // A crashed process fails too, but its error is not observable.
      onFailure: (error) => fileSystem === this.fileSystem && this.failures.push(error),
    });
  }

  /** Depending on the seed: a kill, or a power failure that loses all or some of the unsynced data. */
  crash(seed: number): void {
    const before = this.fileSystem;
    this.fileSystem = seed % 5 === 4 ? before.kill() : before.crash(seed % 5 === 3 ? null : new SeededRandom(seed));
    this.faults.thaw();
  }

  /** Flips a bit in every copy of `text` in the files under `directory`, and returns their number. */
  corrupt(directory: string, text: string): number {
    let count = 0;
    for (const path of this.fileSystem.filePaths().filter((each) => each.startsWith(directory))) {
      const bytes = Buffer.from(this.fileSystem.fileBytes(path));
      for (let at = bytes.indexOf(text); at !== -1; at = bytes.indexOf(text, at + 1)) {
        this.fileSystem.flipBit(path, 8 * at);
        count += 1;
      }
    }
    return count;
  }
}
