/**
 * Counts the disk space that a copy of the state needs before its first byte is written, because a full disk stops the
 * node. It applies to the snapshots that a node builds, receives and saves as backups.
 */

import type { Environment } from '../../base/environment.ts';
import type { SnapshotStore, StoredSnapshot } from '../../base/ports/snapshot-store.ts';
import { IN_PLACE_FORMAT } from '../../base/ports/state-machine.ts';
import type { LogIndex } from '../../core/ids.ts';
import type { ReplicatedState } from '../apply/replicated-state.ts';
import type { Health } from '../health.ts';

/**
 * A durable state is assumed to be at most this many times as large as the snapshot from which it is restored. That is the
 * worst case of a B-tree such as LMDB, in which a row that is just over half a page takes a whole one.
 */
const RESTORED_SIZE_FACTOR = 2;

export interface DiskRoomDeps {
  readonly health: Health;
  readonly stateMachine: Pick<ReplicatedState, 'isDurable' | 'inPlaceSnapshot'>;
  readonly snapshotStore: Pick<SnapshotStore, 'freeBytes' | 'latest' | 'remove'>;
  /** See `SnapshotBuilder.supersede`. */
  readonly supersede: (index: LogIndex) => Promise<boolean>;
}

export class DiskRoom {
  readonly #env: Environment;
  readonly #deps: DiskRoomDeps;
  /** A leader repeats its offer while the state is still being read. */
  #removing: Promise<void> | null = null;

  constructor(env: Environment, deps: DiskRoomDeps) {
    this.#env = env;
    this.#deps = deps;
  }

  /** Returns why this many bytes do not fit into the snapshot store; `null` if they do. It deletes nothing. */
  async problem(sizeBytes: number): Promise<string | null> {
    return this.#describe(sizeBytes, await this.#freeBytes());
  }

  /** Like `problem`, but first deletes an outdated snapshot if that makes enough room. */
  async makeRoom(sizeBytes: number): Promise<string | null> {
    const missingBytes = this.#withReserve(sizeBytes) - (await this.#freeBytes());
    if (missingBytes <= 0) {
      return null;
    }
    this.#removing ??= this.#removeOutdated(missingBytes).finally(() => {
      this.#removing = null;
    });
    await this.#removing;
    return await this.problem(sizeBytes);
  }

  /** Like `makeRoom`, for the rest of a snapshot that is being received, and for the state that is built from it. */
  async makeRoomToInstall({ codecId, sizeBytes }: StoredSnapshot, receivedBytes: number): Promise<string | null> {
    const restoredBytes = codecId.endsWith(IN_PLACE_FORMAT) ? 0 : this.#restoredBytes(sizeBytes);
    const problem = await this.makeRoom(sizeBytes - receivedBytes + restoredBytes);
    const measuring = this.#deps.stateMachine.inPlaceSnapshot?.freeBytes?.();
    return problem ?? (measuring === undefined ? null : this.#describe(restoredBytes, await measuring));
  }

  /** Warns if the node could not install a snapshot of its state's size. A disk below its reserve is `NO_SPACE`. */
  updateHealth(stateBytes: number, otherCopyBytes: number, freeBytes: number | null): void {
    const { config } = this.#env;
    const { health } = this.#deps;
    const neededBytes = this.#withReserve(Math.max(otherCopyBytes, stateBytes + this.#restoredBytes(stateBytes)));
    if (freeBytes === null || freeBytes < config.minFreeDiskBytes || freeBytes >= neededBytes) {
      health.withdraw('NO_SPACE_FOR_COPY');
    } else if (!health.isStated('NO_SPACE_FOR_COPY')) {
      const problem = `node ${this.#env.nodeId} needs up to ${neededBytes} free bytes to copy or replace its state, but has ${freeBytes}`;
      health.state(
        'NO_SPACE_FOR_COPY',
        `${problem}: it may be unable to catch up or to make a backup; enlarge its disk`,
      );
    }
  }

  #restoredBytes(snapshotBytes: number): number {
    return this.#deps.stateMachine.isDurable ? RESTORED_SIZE_FACTOR * snapshotBytes : 0;
  }

  /** A small copy may use the reserved space, because a cluster whose disks are nearly full must be able to add a node. */
  #withReserve(sizeBytes: number): number {
    return sizeBytes + Math.min(sizeBytes, this.#env.config.minFreeDiskBytes);
  }

  #describe(sizeBytes: number, freeBytes: number): string | null {
    const neededBytes = this.#withReserve(sizeBytes);
    return neededBytes > freeBytes
      ? `node ${this.#env.nodeId} needs ${neededBytes} free bytes to copy the state, but has ${freeBytes}; free up disk space`
      : null;
  }

  async #freeBytes(): Promise<number> {
    return (await this.#deps.snapshotStore.freeBytes?.()) ?? Number.POSITIVE_INFINITY;
  }

  /** Only a state that is its own snapshot can do without the stored one. Backups are not the store's to remove. */
  async #removeOutdated(missingBytes: number): Promise<void> {
    const { nodeId, logger } = this.#env;
    const { snapshotStore, stateMachine, supersede } = this.#deps;
    const reader = stateMachine.inPlaceSnapshot && snapshotStore.remove && (await snapshotStore.latest());
    if (!reader) {
      return;
    }
    const { meta, sizeBytes } = reader.snapshot;
    await reader.close();
    if (sizeBytes >= missingBytes && (await supersede(meta.lastLogId.index))) {
      await snapshotStore.remove?.(meta.id);
      logger.info(
        { nodeId },
        `deleted snapshot ${meta.id} to make room; the state on disk is intact and at least as recent`,
      );
    }
  }
}
