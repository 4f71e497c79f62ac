/**
 * Who has a tenant's database file open: its replica while that is awake, and otherwise nobody. `Database.get` and the
 * other synchronous reads cannot wait for a replica to wake, so they open the file of a hibernating one for a moment.
 */

import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { type CallOptions, type LogIndex, StoppedError, StorageError } from 'zlayer-consensus';
import type { ReplicaInfo } from 'zlayer-groups';
import { NoReplicaError } from 'zlayer-groups';
import type { MigrationSet } from '../database/migration-files.ts';
import { ReadTransaction } from '../file/connections.ts';
import { BUSY_TIMEOUT_MS } from '../file/replica-file.ts';
import { FileMarkers } from '../node/copy/file-markers.ts';
import type { DatabaseNode } from '../node/thread/database-node.ts';
import type { NodeCalls } from '../node/thread/node-proxy.ts';
import type { Call } from '../node/thread/thread-rpc.ts';
import { readPosition } from '../replica/position.ts';
import { NodeMetadata } from '../replica/state-machine/node-metadata.ts';
import type { SqliteStateMachine } from '../replica/state-machine/sqlite-state-machine.ts';
import type { Connection } from '../sql/connection.ts';
import { after } from '../sql/system/pause.ts';
import type { UserCode } from '../sql/user-code.ts';
import { directoryOf } from './tenant-replica.ts';

/** A replica that has opened its file. */
export interface FileOwner {
  readonly state: SqliteStateMachine;
  /** True until the replica has started, if it found its file missing or corrupt. */
  readonly isRepairing: boolean;
  /** @throws StoppedError until the replica has started */
  readonly node: DatabaseNode;
  /** @throws StoppedError until the replica has started */
  readonly call: Call<NodeCalls>;
  /** Waits until the file is up to date and has all migrations. */
  prepare(migrations: MigrationSet, limit: CallOptions & { readonly timeoutMs: number }): Promise<void>;
}

/** The state that a hibernating replica has left in its file. */
export interface HibernatedState {
  readonly connection: Connection;
  readonly appliedIndex: LogIndex;
}

// By path, and for the whole process, as are SQLite's locks.
const owners = new Map<string, FileOwner>();
const readers = new Map<string, HibernatedState & { readonly close: () => void }>();

/** Holds only the path, so any number of these can refer to one file. */
export class TenantFile {
  readonly path: string;
  readonly code: UserCode;

  constructor(replica: ReplicaInfo, code: UserCode) {
    this.path = join(directoryOf(replica), 'db');
    this.code = code;
  }

  /** Null while the replica hibernates. */
  get owner(): FileOwner | null {
    return owners.get(this.path) ?? null;
  }

  get needsRepair(): boolean {
    return !existsSync(this.path) || new FileMarkers(this.path).load() === 'corrupt';
  }

  /**
   * The state for synchronous reads, or null while the replica hibernates.
   * @throws NoReplicaError while the replica replaces a missing or corrupt file
   */
  get awakeState(): SqliteStateMachine | null {
    const { owner } = this;
    if (owner?.isRepairing) {
      throw this.#unreadableError();
    }
    return owner?.state ?? null;
  }

  /** @throws StoppedError if the replica is not awake */
  awakeReplica({ hostId }: { readonly hostId: number }): FileOwner {
    const { owner } = this;
    if (owner === null) {
      throw new StoppedError(hostId);
    }
    return owner;
  }

  /**
   * Call it directly before the replica opens the file. It owns the file until its state is closed.
   * @throws StorageError if the file has an owner: a host waits for a replica to close only for `storageTimeoutMs`
   */
  claim(owner: FileOwner): void {
    if (this.owner !== null) {
      throw new StorageError(`${this.path} has not been closed since its replica last stopped`);
    }
    this.closeReader();
    owners.set(this.path, owner);
    owner.state.closed.addEventListener('abort', () => this.owner === owner && owners.delete(this.path));
  }

  /** Ends `readHibernated` early. */
  closeReader(): void {
    readers.get(this.path)?.close();
  }

  /**
   * Opens the file of a hibernating replica until the next timer tick.
   * @throws NoReplicaError unless the replica has left the file in a state that is known to be committed
   */
  readHibernated(): HibernatedState {
    const { path } = this;
    const known = readers.get(path);
    if (known !== undefined) {
      return known;
    }
    // SQLite would create a missing file.
    if (this.needsRepair) {
      throw this.#unreadableError();
    }
    const { batchId, applied } = NodeMetadata.readPosition(path);
    const { connection } = new ReadTransaction(path, BUSY_TIMEOUT_MS, this.code);
    const close = (): void => {
      cancelTimer();
      readers.delete(path);
      connection.close();
    };
    const cancelTimer = after(0, close);
    if (readPosition(connection).batchId !== batchId) {
      close();
      throw this.#unreadableError();
    }
    const reader = { connection, appliedIndex: applied.lastApplied.index, close };
    readers.set(path, reader);
    return reader;
  }

  #unreadableError(): NoReplicaError {
    return new NoReplicaError(`${this.path} is missing or needs repair: a call of \`read\` wakes and repairs it`);
  }
}
