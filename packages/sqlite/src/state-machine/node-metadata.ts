/**
 * What a node notes beside its database file, which is the same on all nodes and so can't hold it: whose it is, and how
 * far the log was applied when it had a certain group. That stays true for ever, so that a note may be older than the
 * file: it says nothing of a file whose newest group is another one.
 */
import { existsSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import { type AppliedState, IdentityError, StorageError, type StoreIdentity } from 'zlayer-consensus';
import { syncDirectoryOf } from '../file/database-file.ts';
import { NO_BATCH_ID } from '../replica/position.ts';
import { decodeAppliedState, encodeAppliedState, NOTHING_APPLIED } from './entries.ts';

/** Of the note, the database file and the entries of the log. */
const FORMAT = 1;

/** Where the file was when the log had been applied up to `applied`. */
export interface SavedPosition {
  readonly batchId: string;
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

  /** Before the file is made. */
  static create(databasePath: string, identity: StoreIdentity): NodeMetadata {
    const metadata = new NodeMetadata(pathOf(databasePath), nameOf(identity), {
      batchId: NO_BATCH_ID,
      applied: NOTHING_APPLIED,
    });
    metadata.#write();
    return metadata;
  }

  /**
   * @throws IdentityError when the file was kept beside another log
   * @throws StorageError when a newer version of this package has made it
   */
  static open(databasePath: string, identity: StoreIdentity): NodeMetadata {
    const path = pathOf(databasePath);
    const owner = nameOf(identity);
    const text = existsSync(path) ? readFileSync(path, 'utf8') : '{}';
    const { format, owner: found = 'no node', batchId, applied } = JSON.parse(text);
    if (format > FORMAT) {
      throw new StorageError(
        `${databasePath} has format ${format}, this version of zlayer-sqlite knows ${FORMAT}: install a newer one`,
      );
    }
    if (found !== owner) {
      throw new IdentityError(
        `${databasePath} was kept for ${found}, but the log is that of ${owner}: if the log was restored or belongs ` +
          `here, move ${databasePath} away; if the log was lost, remove all that this node has and add it as a new one`,
      );
    }
    return new NodeMetadata(path, owner, { batchId, applied: decodeAppliedState(Buffer.from(applied)) });
  }

  get position(): SavedPosition {
    return this.#position;
  }

  save(position: SavedPosition): void {
    this.#position = position;
    this.#write();
  }

  /** Whole or not at all. */
  #write(): void {
    const { batchId, applied } = this.#position;
    const metadata = {
      format: FORMAT,
      owner: this.#owner,
      batchId,
      applied: Buffer.from(encodeAppliedState(applied)).toString(),
    };
    writeFileSync(`${this.#path}-new`, JSON.stringify(metadata), { flush: true });
    renameSync(`${this.#path}-new`, this.#path);
    syncDirectoryOf(this.#path);
  }
}

function pathOf(databasePath: string): string {
  return `${databasePath}-node`;
}

function nameOf({ nodeId, clusterName, instanceId }: StoreIdentity): string {
  return `node ${nodeId} of cluster '${clusterName}', store ${instanceId}`;
}
