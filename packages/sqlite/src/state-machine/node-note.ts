/**
 * What a node notes beside its database file, which is the same on all nodes and so can't hold it: whose it is, and how
 * far the log was applied when it had a certain group. That stays true for ever, so that a note may be older than the
 * file: it says nothing of a file whose newest group is another one.
 */
import { existsSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import { type AppliedState, IdentityError, StorageError, type StoreIdentity } from 'zlayer-consensus';
import { NO_GROUP_ID } from '../replica/position.ts';
import { syncDirectoryOf } from '../sync-directory.ts';
import { decodeAppliedState, encodeAppliedState, NOTHING_APPLIED } from './applied-state-bytes.ts';

/** Of the note, the database file and the entries of the log. */
const FORMAT = 1;

/** Where the file was when the log had been applied up to `applied`. */
export interface NotedPosition {
  readonly groupId: string;
  readonly applied: AppliedState;
}

export class NodeNote {
  readonly #path: string;
  readonly #keptFor: string;
  #position: NotedPosition;

  private constructor(path: string, keptFor: string, position: NotedPosition) {
    this.#path = path;
    this.#keptFor = keptFor;
    this.#position = position;
  }

  /** Before the file is made. */
  static create(databasePath: string, identity: StoreIdentity): NodeNote {
    const note = new NodeNote(pathOf(databasePath), nameOf(identity), {
      groupId: NO_GROUP_ID,
      applied: NOTHING_APPLIED,
    });
    note.#write();
    return note;
  }

  /**
   * @throws IdentityError when the file was kept beside another log
   * @throws StorageError when a newer version of this package has made it
   */
  static open(databasePath: string, identity: StoreIdentity): NodeNote {
    const path = pathOf(databasePath);
    const keptFor = nameOf(identity);
    const text = existsSync(path) ? readFileSync(path, 'utf8') : '{}';
    const { format, keptFor: found = 'no node', groupId, applied } = JSON.parse(text);
    if (format > FORMAT) {
      throw new StorageError(
        `${databasePath} has format ${format}, this version of zlayer-sqlite knows ${FORMAT}: install a newer one`,
      );
    }
    if (found !== keptFor) {
      throw new IdentityError(
        `${databasePath} was kept for ${found}, but the log is that of ${keptFor}: if the log was restored or belongs ` +
          `here, move ${databasePath} away; if the log was lost, remove all that this node has and add it as a new one`,
      );
    }
    return new NodeNote(path, keptFor, { groupId, applied: decodeAppliedState(Buffer.from(applied)) });
  }

  get position(): NotedPosition {
    return this.#position;
  }

  move(position: NotedPosition): void {
    this.#position = position;
    this.#write();
  }

  /** Whole or not at all. */
  #write(): void {
    const { groupId, applied } = this.#position;
    const note = {
      format: FORMAT,
      keptFor: this.#keptFor,
      groupId,
      applied: Buffer.from(encodeAppliedState(applied)).toString(),
    };
    writeFileSync(`${this.#path}-new`, JSON.stringify(note), { flush: true });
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
