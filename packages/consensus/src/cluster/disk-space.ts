/** Measures the free and used space of this node's stores. `votersBlockingWrites` decides when writes are rejected. */

import { BackgroundTask } from '../base/background-task.ts';
import type { Environment } from '../base/environment.ts';
import type { LogStore } from '../base/ports/log-store.ts';
import type { SnapshotStore } from '../base/ports/snapshot-store.ts';
import type { InPlaceSnapshot } from '../base/ports/state-machine.ts';

/** Used space is measured less often than free space, because that requires the size of every file. */
const USED_BYTES_INTERVAL_MS = 10_000;

/** The part of `Environment` that `DiskSpace` needs. `DiskSpace` is constructed before the full environment exists. */
type DiskSpaceEnvironment = Pick<Environment, 'nodeId' | 'config' | 'clock' | 'logger'>;

/** The last measurement. */
export type DiskStatus = Readonly<Pick<DiskSpace, 'hasSpace' | 'freeBytes' | 'usedBytes'>>;

export interface DiskSpaceDeps {
  readonly logStore: LogStore;
  readonly snapshotStore: SnapshotStore;
  readonly stateMachine?: { readonly inPlaceSnapshot?: InPlaceSnapshot | undefined };
}

export class DiskSpace {
  /** Free space on the fuller of the two stores' disks; `null` while unknown. */
  freeBytes: number | null = null;
  /** Space used by the log, the snapshots and a durable state's files; `null` while unknown. */
  usedBytes: number | null = null;
  /** False if the last successful measurement found less than `minFreeDiskBytes` free, with the state's reusable space. */
  hasSpace = true;
  readonly #env: DiskSpaceEnvironment;
  readonly #deps: DiskSpaceDeps;
  readonly #measurement: BackgroundTask;
  #usedBytesDueMs: number;
  #hasFailed = false;

  constructor(env: DiskSpaceEnvironment, deps: DiskSpaceDeps) {
    this.#env = env;
    this.#deps = deps;
    const { nodeId, logger, config } = env;
    const stallWarning = { nodeId, logger, action: 'measure its disk space', limitMs: config.storageTimeoutMs };
    this.#measurement = new BackgroundTask(env.clock, (error) => this.#onFailure(error), stallWarning);
    this.#usedBytesDueMs = env.clock.nowMs() + USED_BYTES_INTERVAL_MS;
  }

  tick(): void {
    if (this.#env.config.minFreeDiskBytes > 0) {
      this.#measurement.run(() => this.#measure());
    }
  }

  async #measure(): Promise<void> {
    const { clock } = this.#env;
    const { logStore, snapshotStore } = this.#deps;
    const isUsedDue = clock.nowMs() >= this.#usedBytesDueMs;
    // This comes before the first wait, during which a node that stops may close its state.
    const stateBytes = isUsedDue ? this.#stateBytes() : undefined;
    const free = await Promise.all([logStore.freeBytes?.(), snapshotStore.freeBytes?.()]);
    const known = free.filter((bytes) => bytes !== undefined);
    this.freeBytes = known.length === 0 ? null : Math.min(...known);
    this.hasSpace = known.every((bytes) => this.#isEnough(bytes));
    if (isUsedDue) {
      this.#usedBytesDueMs = clock.nowMs() + USED_BYTES_INTERVAL_MS;
      const used = await Promise.all([logStore.usedBytes?.(), snapshotStore.usedBytes?.()]);
      const sizes = [...used, stateBytes].filter((bytes) => bytes !== undefined);
      this.usedBytes = sizes.length === 0 ? null : sizes.reduce((sum, bytes) => sum + bytes);
    }
    this.#hasFailed = false;
  }

  #stateBytes(): number | undefined {
    const files = this.#deps.stateMachine?.inPlaceSnapshot;
    return files && files.sizeBytes() + (files.reusableBytes?.() ?? 0);
  }

  #isEnough(freeBytes: number): boolean {
    const { minFreeDiskBytes } = this.#env.config;
    if (freeBytes >= minFreeDiskBytes) {
      return true;
    }
    // The log cannot use the space in the state's files, so half of the reserve must really be free.
    const reusableBytes = this.#deps.stateMachine?.inPlaceSnapshot?.reusableBytes?.() ?? 0;
    return freeBytes + Math.min(reusableBytes, minFreeDiskBytes / 2) >= minFreeDiskBytes;
  }

  /**
   * Logs the first of several failed measurements in a row. A failed measurement does not block writes. If the disk
   * does fill up, a write fails and stops the node.
   */
  #onFailure(error: unknown): void {
    const { nodeId, logger } = this.#env;
    this.freeBytes = null;
    if (!this.#hasFailed) {
      logger.warn({ nodeId, error }, `node ${nodeId} cannot measure its disk space: ${String(error)}`);
    }
    this.#hasFailed = true;
  }
}
