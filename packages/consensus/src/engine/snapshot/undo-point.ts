/**
 * Keeps one earlier snapshot of a state in memory and the log since it, so that `recoverQuorum` can go back to before a
 * wrong request. Nothing else reads them: the core purges its log as usual, and only the store's purge is held back.
 *
 * ```text
 *   log store    earlier snapshot | ...................... | tail | latest snapshot | later entries
 *   core                                            purged | tail | latest snapshot | later entries
 * ```
 *
 * When a scheduled snapshot replaces a scheduled one, that becomes the earlier snapshot. A snapshot for a backup, a peer
 * or a stop leaves the earlier one in place, because it is typically built just after the mistake.
 */

import type { ConsensusConfig } from '../../base/config.ts';
import type { Environment } from '../../base/environment.ts';
import type { LogStore, LogStoreState } from '../../base/ports/log-store.ts';
import type { SnapshotStore, SnapshotWriter, StoredSnapshot } from '../../base/ports/snapshot-store.ts';
import type { LogId, LogIndex } from '../../core/ids.ts';
import type { InitialState } from '../../core/state.ts';

export interface UndoStores {
  readonly logStore: Pick<LogStore, 'purge'>;
  readonly snapshotStore: Pick<SnapshotStore, 'earlier' | 'removeEarlier'>;
  readonly stateMachine: { readonly isDurable: boolean };
}

export interface UndoPointDeps extends UndoStores {
  /** Returns the size of the entries that were appended since the start, up to and including `index`. */
  readonly appendedBytes: (index: LogIndex) => number;
}

export class UndoPoint {
  readonly #env: Pick<Environment, 'nodeId' | 'config' | 'logger'>;
  readonly #deps: UndoPointDeps;
  /** The position up to which the core has purged its log. */
  #purged: LogId;
  /** The position of the earlier snapshot, in the terms of `appendedBytes`. It is negative if it precedes the start. */
  #earlierBytes: number;
  #latest: { readonly bytes: number; readonly isScheduled: boolean };
  /** While this is true, no snapshot becomes the earlier one. */
  #isDiskShort = false;

  constructor(
    env: Pick<Environment, 'nodeId' | 'config' | 'logger'>,
    deps: UndoPointDeps,
    { purged, snapshot, sizes }: Pick<InitialState, 'purged' | 'snapshot' | 'sizes'>,
  ) {
    this.#env = env;
    this.#deps = deps;
    this.#purged = purged;
    const firstIndex = Math.min(purged.index, this.#earlier?.index ?? purged.index);
    this.#earlierBytes = -storedBytesAfter(firstIndex, firstIndex, sizes);
    this.#latest = { bytes: -storedBytesAfter(snapshot.index, firstIndex, sizes), isScheduled: false };
  }

  /** True if an earlier snapshot is kept. */
  get exists(): boolean {
    return this.#earlier !== null;
  }

  /** Publishes a snapshot that this node has built, and decides which one is the earlier snapshot afterwards. */
  publish(writer: SnapshotWriter, index: LogIndex, isScheduled: boolean): Promise<StoredSnapshot> {
    return isEnabled(this.#env.config, this.#deps) ? this.#publish(writer, index, isScheduled) : writer.publish();
  }

  /** A snapshot from another node has become the latest. The caller has already given up the earlier one. */
  onInstalled(index: LogIndex): void {
    this.#latest = { bytes: this.#deps.appendedBytes(index), isScheduled: false };
  }

  /** Purges the log store up to `upTo`, but keeps the entries after the earlier snapshot. */
  purge(upTo: LogId): Promise<void> {
    const earlier = this.#earlier;
    this.#purged = upTo;
    return this.#deps.logStore.purge(earlier !== null && earlier.index < upTo.index ? earlier : upTo);
  }

  /** Gives up the earlier snapshot if an operator wants to purge entries after it. */
  async release(upToIndex: LogIndex): Promise<void> {
    if ((this.#earlier?.index ?? upToIndex) < upToIndex) {
      await this.giveUp('the log is purged on request');
    }
  }

  /** Gives up the earlier snapshot when the disk becomes short, and keeps none until that has ended. */
  async setDiskShort(isShort: boolean): Promise<void> {
    const wasShort = this.#isDiskShort;
    this.#isDiskShort = isShort;
    if (isShort && !wasShort) {
      await this.giveUp('disk space is short');
    }
  }

  /** Durably removes the earlier snapshot, including one that a pending `publish` is keeping, and then its log. */
  async giveUp(reason: string): Promise<void> {
    const { nodeId, logger } = this.#env;
    const { logStore, snapshotStore } = this.#deps;
    if (await snapshotStore.removeEarlier?.()) {
      logger.info({ nodeId }, `requests before the latest snapshot can no longer be undone, because ${reason}`);
      await logStore.purge(this.#purged);
    }
  }

  /** Runs a step that no replay may cross, once the earlier snapshot is gone. */
  giveUpBefore(reason: string, step: () => Promise<void>): Promise<void> {
    return isEnabled(this.#env.config, this.#deps) ? this.giveUp(reason).then(step) : step();
  }

  get #earlier(): LogId | null {
    return this.#deps.snapshotStore.earlier?.() ?? null;
  }

  async #publish(writer: SnapshotWriter, index: LogIndex, isScheduled: boolean): Promise<StoredSnapshot> {
    const { maxUndoLogBytes } = this.#env.config;
    const previous = this.#latest;
    const bytes = this.#deps.appendedBytes(index);
    const isTooLong = bytes - this.#earlierBytes > maxUndoLogBytes;
    const shouldMove = !this.exists || (isScheduled && previous.isScheduled) || isTooLong;
    const keepsPrevious = shouldMove && !this.#isDiskShort && bytes - previous.bytes <= maxUndoLogBytes;
    const snapshot = await writer.publish({ keepsPrevious });
    this.#latest = { bytes, isScheduled };
    if (keepsPrevious) {
      this.#earlierBytes = previous.bytes;
    } else if (shouldMove) {
      await this.giveUp('the log since then exceeds maxUndoLogBytes');
    }
    return snapshot;
  }
}

/**
 * Called at startup. Returns the position up to which the core must regard the log as purged. Removes the earlier snapshot
 * if the log does not continue from it, or if the undo is disabled. In the latter case, it also purges the entries that were
 * kept for the undo.
 */
export async function openUndoPoint(
  deps: UndoStores & { readonly config: ConsensusConfig },
  { purged, snapshot }: Pick<InitialState, 'purged' | 'snapshot'>,
  readLogId: (index: LogIndex) => Promise<LogId>,
): Promise<LogId> {
  const { config, logStore, snapshotStore } = deps;
  const earlier = snapshotStore.earlier?.() ?? null;
  if (earlier === null || earlier.index < purged.index || earlier.index > snapshot.index) {
    await snapshotStore.removeEarlier?.();
    return purged;
  }
  const upToIndex = snapshot.index - config.maxInSnapshotLogToKeep;
  const upTo = upToIndex > purged.index ? await readLogId(upToIndex) : purged;
  if (!isEnabled(config, deps)) {
    // The disk may be full, and a purge writes a record before it frees any space.
    await snapshotStore.removeEarlier?.();
    await logStore.purge(upTo);
  }
  return upTo;
}

function isEnabled({ maxUndoLogBytes }: ConsensusConfig, { stateMachine, snapshotStore }: UndoStores): boolean {
  return maxUndoLogBytes > 0 && !stateMachine.isDurable && snapshotStore.earlier !== undefined;
}

/** Estimates the size of the entries after `index` that the log store had at the start. They follow `firstIndex`. */
function storedBytesAfter(index: LogIndex, firstIndex: LogIndex, sizes: LogStoreState['sizes'] = []): number {
  return sizes.reduce((sum, { lastIndex, sizeBytes }, at) => {
    const count = Math.max(1, lastIndex - (sizes[at - 1]?.lastIndex ?? firstIndex));
    return sum + sizeBytes * Math.min(1, Math.max(0, lastIndex - index) / count);
  }, 0);
}
