/**
 * Per-node metadata, stored in the separate file `db-node` because the database file must be identical on all nodes.
 * The metadata records which log the database belongs to, and which batch of page changes was the latest at a certain
 * log position.
 *
 * Committed history never changes, so a saved position stays correct and need not be updated for every batch. The
 * database may therefore contain later batches than the metadata names.
 */

import { readFileSync, renameSync, writeFileSync } from 'node:fs';
import { IdentityError } from 'zlayer-consensus';
import type { AppliedState, StoreIdentity } from 'zlayer-consensus/ports';
import { fileExists, fileModeFor, rejectNewerFormat } from 'zlayer-consensus/toolkit';
import { emptyChecksum, syncDirectoryOf } from '../../file/database-file.ts';
import type { DatabaseState } from '../batch-entry.ts';
import { NO_BATCH_ID } from '../position.ts';
import { decodeAppliedState, encodeAppliedState, NOTHING_APPLIED } from './entries.ts';

/** Format version of the metadata, the database file and the log entries. */
const FORMAT = 1;

/** The cluster ID of a tenant from cluster version 7 on, which has a hash of its kind and key. It ends the owner. */
const HASHED_GROUP = /group-\d+\/[0-9a-f]{13}$/;

/** The latest batch, and the checksum of the database, at the time when the log had been applied up to `applied`. */
export interface SavedPosition extends DatabaseState {
  readonly applied: AppliedState;
}

export class NodeMetadata {
  readonly #path: string;
  readonly #owner: string;
  #position: SavedPosition;

  private constructor(path: string, owner: string, position: SavedPosition) {
    this.#path = path;
    this.#owner = owner;
    this.#position = position;
  }

  /** Call before the database file is created. */
  static create(databasePath: string, identity: StoreIdentity): NodeMetadata {
    const metadata = new NodeMetadata(pathOf(databasePath), ownerOf(identity), {
      batchId: NO_BATCH_ID,
      checksum: emptyChecksum(),
      applied: NOTHING_APPLIED,
    });
    metadata.#write();
    return metadata;
  }

  /**
   * @throws IdentityError if the database belongs to a different log
   * @throws StorageError if a newer version of this package wrote the database
   */
  static open(databasePath: string, identity: StoreIdentity): NodeMetadata {
    const path = pathOf(databasePath);
    const owner = ownerOf(identity);
    const text = fileExists(path) ? readFileSync(path, 'utf8') : '{}';
    const { format, owner: found = 'no node', batchId, checksum, applied } = JSON.parse(text);
    rejectNewerFormat(databasePath, format, FORMAT);
    // An owner without a hash gets it with the next `save`.
    if (found !== owner && found !== nameOf(identity)) {
      throw new IdentityError(
        `${databasePath} belongs to ${found}, but the log belongs to ${owner}: if the log was restored or is the right ` +
          `one, move ${databasePath} away; if the log was lost, delete this node's data and add it as a new node`,
      );
    }
    return new NodeMetadata(path, owner, {
      batchId,
      checksum,
      applied: decodeAppliedState(Buffer.from(applied)),
    });
  }

  /** True if the database is that of another tenant than the one with this identity. */
  static isOfOtherTenant(databasePath: string, { clusterId }: StoreIdentity): boolean {
    const path = pathOf(databasePath);
    if (!HASHED_GROUP.test(clusterId ?? '') || !fileExists(path)) {
      return false;
    }
    const [found = clusterId] = HASHED_GROUP.exec(String(JSON.parse(readFileSync(path, 'utf8')).owner)) ?? [];
    return found !== clusterId;
  }

  /** Reads the saved position without checking the owner or the format. This process must have called `open` before. */
  static readPosition(databasePath: string): SavedPosition {
    const { batchId, checksum, applied } = JSON.parse(readFileSync(pathOf(databasePath), 'utf8'));
    return { batchId, checksum, applied: decodeAppliedState(Buffer.from(applied)) };
  }

  get position(): SavedPosition {
    return this.#position;
  }

  save(position: SavedPosition): void {
    this.#position = position;
    this.#write();
  }

  /** Replaces the file atomically. */
  #write(): void {
    const { batchId, checksum, applied } = this.#position;
    const metadata = {
      format: FORMAT,
      owner: this.#owner,
      batchId,
      checksum,
      applied: Buffer.from(encodeAppliedState(applied)).toString(),
    };
    writeFileSync(`${this.#path}-new`, JSON.stringify(metadata), { flush: true, mode: fileModeFor(this.#path) });
    renameSync(`${this.#path}-new`, this.#path);
    syncDirectoryOf(this.#path);
  }
}

function pathOf(databasePath: string): string {
  return `${databasePath}-node`;
}

function ownerOf(identity: StoreIdentity): string {
  const { clusterId } = identity;
  return HASHED_GROUP.test(clusterId ?? '') ? `${nameOf(identity)}, ${clusterId}` : nameOf(identity);
}

function nameOf({ nodeId, clusterName, instanceId }: StoreIdentity): string {
  return `node ${nodeId} of cluster '${clusterName}', store ${instanceId}`;
}
