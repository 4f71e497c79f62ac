/** Write access to the snapshot store, which the builder and the receiver share. */

import { ConsensusError } from '../../base/errors.ts';
import type { SnapshotStore, SnapshotWriter } from '../../base/ports/snapshot-store.ts';

export type WritableSnapshotStore = Pick<SnapshotStore, 'create'>;

/** The right to write one snapshot to the store. */
export interface StoreLease {
  /** True once another writer has acquired the lock. The store has then discarded this writer's snapshot. */
  isRevoked(): boolean;
  /** Prevents revocation until `unpin`. Has no effect on a revoked lease. */
  pin(): void;
  unpin(): void;
}

/**
 * A store holds one unfinished snapshot, and creating another one discards it. This lock tracks which writer owns that
 * slot. A new writer normally preempts the previous one, because an incoming transfer may stall forever and a local
 * build can be repeated. The exception is a snapshot that has been received completely: the core may already have
 * decided to install it, so its lease is pinned until it is installed or discarded.
 */
export class StoreLock {
  #holder: { isPinned: boolean } | null = null;

  /** True while a received snapshot is being verified or installed, or an operator declares the state correct. */
  get isPinned(): boolean {
    return this.#holder?.isPinned === true;
  }

  /** Revokes the current lease and returns a new one, or returns `null` if the current lease is pinned. */
  tryAcquire(): StoreLease | null {
    if (this.isPinned) {
      return null;
    }
    const holder = { isPinned: false };
    this.#holder = holder;
    return {
      isRevoked: () => this.#holder !== holder,
      pin: () => {
        holder.isPinned = true;
      },
      unpin: () => {
        holder.isPinned = false;
      },
    };
  }
}

/**
 * Wraps a store so that a failed write stops the node. A disk that has failed a write or a sync is not trusted again,
 * because the log and the state may be on it too. The caller also receives the error. A `SnapshotError` is exempt: it
 * means that another snapshot preempted this one.
 */
export function failStop(store: WritableSnapshotStore, fail: (error: unknown) => void): WritableSnapshotStore {
  const guard = async <T>(work: Promise<T>): Promise<T> => {
    try {
      return await work;
    } catch (error) {
      if (!ConsensusError.is(error) || error.code !== 'SNAPSHOT') {
        fail(error);
      }
      throw error;
    }
  };
  const guarded = (writer: SnapshotWriter): SnapshotWriter => ({
    get offsetBytes() {
      return writer.offsetBytes;
    },
    get checksum() {
      return writer.checksum;
    },
    write: (chunk) => guard(writer.write(chunk)),
    chunks: () => writer.chunks(),
    publish: () => guard(writer.publish()),
    close: (options) => guard(writer.close(options)),
  });
  return { create: async (meta, codecId) => guarded(await guard(store.create(meta, codecId))) };
}
