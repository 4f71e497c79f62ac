/**
 * Checks that the disk has room for the snapshots that a node builds, receives and saves as backups. A copy must leave
 * a *reserve* free: `minFreeDiskBytes`, or the copy's own size if that is less (`copy-room.ts`).
 */

import type { Environment } from '../../base/environment.ts';
import { SnapshotError } from '../../base/errors.ts';
import type { SnapshotStore, StoredSnapshot } from '../../base/ports/snapshot-store.ts';
import { IN_PLACE_FORMAT } from '../../base/ports/state-machine.ts';
import { CopyMeter, type CopyMeterOptions, neededFreeBytes, roomProblem } from '../../base/storage/copy-room.ts';
import type { LogIndex } from '../../core/ids.ts';
import type { ReplicatedState } from '../apply/replicated-state.ts';
import type { Health } from '../health.ts';

/**
 * A durable state is assumed to be at most this many times as large as the snapshot from which it is restored. That is
 * the worst case of a B-tree such as LMDB, in which a row that is just over half a page takes a whole page.
 */
const RESTORED_SIZE_FACTOR = 2;

export interface DiskRoomDeps {
  readonly health: Health;
  readonly stateMachine: Pick<ReplicatedState, 'isDurable' | 'inPlaceSnapshot'>;
  readonly snapshotStore: Pick<SnapshotStore, 'freeBytes' | 'latest' | 'remove'>;
  /** Resolves with true if the state on disk is intact and makes the stored snapshot at `index` unnecessary. */
  readonly supersede: (index: LogIndex) => Promise<boolean>;
}

/**
 * Returns a meter that watches the free space during one copy into a snapshot store. If space runs out, the meter
 * rejects with `SnapshotError`, which does not stop the node.
 */
export function snapshotMeter(
  store: Pick<SnapshotStore, 'freeBytes'>,
  copy: Omit<CopyMeterOptions, 'freeBytes' | 'toError'>,
): CopyMeter {
  return new CopyMeter({
    ...copy,
    freeBytes: () => store.freeBytes?.() ?? Number.POSITIVE_INFINITY,
    toError: (problem) => new SnapshotError(`stopped copying the state before the disk is full: ${problem}`),
  });
}

export class DiskRoom {
  readonly #env: Environment;
  readonly #deps: DiskRoomDeps;
  /**
   * The running call of `#removeOutdated`. That call reads the whole state, which can take so long that the leader
   * offers its snapshot again. Concurrent calls of `makeRoom` therefore share this promise.
   */
  #removing: Promise<void> | null = null;

  constructor(env: Environment, deps: DiskRoomDeps) {
    this.#env = env;
    this.#deps = deps;
  }

  meter(copy: Pick<CopyMeterOptions, 'sizeBytes' | 'writtenBytes'> = {}): CopyMeter {
    return snapshotMeter(this.#deps.snapshotStore, { ...copy, reserveBytes: this.#env.config.minFreeDiskBytes });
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
    // A snapshot in `IN_PLACE_FORMAT` only records a position, so no state is built from it.
    const restoredBytes = codecId.endsWith(IN_PLACE_FORMAT) ? 0 : this.#restoredBytes(sizeBytes);
    const problem = await this.makeRoom(sizeBytes - receivedBytes + restoredBytes);
    return problem ?? this.#restoreProblem(restoredBytes);
  }

  /**
   * Like `problem`, for the files that a node writes when an operator gives it another node's state:
   * - a backup, which is a copy of its stored snapshot of `ownBytes`;
   * - a second backup, in case it applies another request before it stops serving;
   * - the other node's snapshot, and the state that is built from it.
   */
  async replacementProblem(ownBytes: number, sourceBytes: number): Promise<string | null> {
    const { stateMachine, snapshotStore } = this.#deps;
    const restoredBytes = this.#restoredBytes(sourceBytes);
    const canRemoveOwnSnapshot = stateMachine.inPlaceSnapshot !== undefined && snapshotStore.remove !== undefined;
    const removableBytes = canRemoveOwnSnapshot ? ownBytes : 0;
    const backupBytes = 2 * ownBytes;
    const newStateBytes = Math.max(0, sourceBytes + restoredBytes - removableBytes);
    const problem = await this.problem(backupBytes + newStateBytes);
    return problem ?? this.#restoreProblem(restoredBytes);
  }

  /**
   * Warns if the node lacks the space to install a snapshot as large as its current state, or to copy the
   * `otherCopyBytes` that an extension keeps outside snapshots. Below `minFreeDiskBytes`, `NO_SPACE` is reported
   * instead.
   */
  updateHealth(stateBytes: number, otherCopyBytes: number, freeBytes: number | null): void {
    const { config } = this.#env;
    const { health } = this.#deps;
    const installBytes = stateBytes + this.#restoredBytes(stateBytes);
    const neededBytes = this.#withReserve(Math.max(otherCopyBytes, installBytes));
    const lacksRoomForCopy = freeBytes !== null && freeBytes >= config.minFreeDiskBytes && freeBytes < neededBytes;
    if (!lacksRoomForCopy) {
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

  /** Like `problem`, for the disk that holds the state, which may not be the disk of the snapshots. */
  #restoreProblem(restoredBytes: number): Promise<string | null> | null {
    const freeOnStateDisk = this.#deps.stateMachine.inPlaceSnapshot?.freeBytes?.();
    return freeOnStateDisk?.then((freeBytes) => this.#describe(restoredBytes, freeBytes)) ?? null;
  }

  #withReserve(sizeBytes: number): number {
    return neededFreeBytes({ sizeBytes, reserveBytes: this.#env.config.minFreeDiskBytes });
  }

  #describe(sizeBytes: number, freeBytes: number): string | null {
    const problem = roomProblem({ sizeBytes, reserveBytes: this.#env.config.minFreeDiskBytes }, freeBytes);
    return problem === null ? null : `node ${this.#env.nodeId} cannot copy the state: ${problem}`;
  }

  async #freeBytes(): Promise<number> {
    return (await this.#deps.snapshotStore.freeBytes?.()) ?? Number.POSITIVE_INFINITY;
  }

  /**
   * Deletes the stored snapshot if that frees `missingBytes`, and if the state on disk makes the snapshot unnecessary.
   * That requires a state whose own files can act as its snapshot (`InPlaceSnapshot`). Backups are never deleted.
   */
  async #removeOutdated(missingBytes: number): Promise<void> {
    const { nodeId, logger } = this.#env;
    const { snapshotStore, stateMachine, supersede } = this.#deps;
    if (stateMachine.inPlaceSnapshot === undefined || snapshotStore.remove === undefined) {
      return;
    }
    const reader = await snapshotStore.latest();
    if (reader === null) {
      return;
    }
    const { meta, sizeBytes } = reader.snapshot;
    await reader.close();
    if (sizeBytes < missingBytes) {
      return;
    }
    const isSuperseded = await supersede(meta.lastLogId.index);
    if (isSuperseded) {
      await snapshotStore.remove(meta.id);
      logger.info(
        { nodeId },
        `deleted snapshot ${meta.id} to make room; the state on disk is intact and at least as recent`,
      );
    }
  }
}
