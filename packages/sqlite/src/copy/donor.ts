/**
 * Lets other members copy this node's file as it is at one moment, while writes go on.
 *
 * ```text
 *   probe                        ->  <- this node's id, if its file is sound and far enough
 *   begin                        ->  <- the position of the copy
 *   piece 0, 1, ... and digests  ->  <- the pages that differ; none at all at the end
 * ```
 */
import { type LogIndex, type NodeId, SnapshotError, type StoreIdentity } from 'zlayer-consensus';
import { encodeAppliedState } from '../state-machine/applied-state-bytes.ts';
import { after } from '../system/pause.ts';
import { drawId } from '../system/random-id.ts';
import type { RemoteFile } from '../thread/remote-file.ts';
import { type ChangedPages, findChangedPages } from './page-digests.ts';

export type Question =
  | { readonly type: 'probe/1' | 'begin/1'; readonly atLeast: LogIndex }
  | { readonly type: 'piece/1'; readonly copyId: string; readonly number: number; readonly digests: readonly string[] };

export type Asker = Pick<StoreIdentity, 'nodeId' | 'instanceId'>;

export interface BegunCopy {
  readonly copyId: string;
  readonly applied: Uint8Array;
}

interface Copy {
  readonly copyId: string;
  readonly snapshotId: number;
  /** The newest piece is asked for again if its answer is lost. */
  newest: { readonly number: number; readonly bytes: Promise<Uint8Array | null> };
  forgetLimit: () => void;
}

export class Donor {
  readonly #file: RemoteFile;
  readonly #nodeId: NodeId;
  readonly #idleMs: number;
  /** One for each member at most: a new one ends the one before. */
  readonly #copies = new Map<NodeId, Copy>();

  /** A copy of which no piece is asked for during `idleMs` is given up. */
  constructor(file: RemoteFile, { nodeId, idleMs }: { readonly nodeId: NodeId; readonly idleMs: number }) {
    this.#file = file;
    this.#nodeId = nodeId;
    this.#idleMs = idleMs;
  }

  /** @throws SnapshotError when the asker has to look elsewhere */
  async answer(question: Question & Asker): Promise<NodeId | BegunCopy | ChangedPages> {
    const { nodeId, instanceId } = question;
    // An address may lead to another cluster by mistake.
    if (this.#file.applied.membership.membership.nodes.get(nodeId)?.instanceId !== instanceId) {
      throw this.#refusal(`does not know node ${nodeId} as a member`);
    }
    switch (question.type) {
      case 'probe/1':
        await this.#require(question.atLeast);
        return this.#nodeId;
      case 'begin/1':
        await this.#require(question.atLeast);
        return await this.#begin(nodeId);
      case 'piece/1':
        return findChangedPages(await this.#read(question), question.digests);
      default:
        throw this.#refusal('runs an older version of zlayer-sqlite');
    }
  }

  close(): void {
    for (const nodeId of this.#copies.keys()) {
      this.#end(nodeId);
    }
  }

  async #require(index: LogIndex): Promise<void> {
    if ((await this.#file.condition()) !== 'sound') {
      throw this.#refusal('has doubts about its own file');
    }
    if (this.#file.applied.lastApplied.index < index) {
      throw this.#refusal(`has not applied entry ${index}`);
    }
  }

  async #begin(nodeId: NodeId): Promise<BegunCopy> {
    const { id: snapshotId, applied } = await this.#file.openSnapshot();
    this.#end(nodeId);
    const copyId = drawId(8);
    const newest = { number: -1, bytes: Promise.resolve(null) };
    this.#copies.set(nodeId, { copyId, snapshotId, newest, forgetLimit: this.#limit(nodeId) });
    return { copyId, applied: encodeAppliedState(applied) };
  }

  async #read({ nodeId, copyId, number }: Extract<Question, { type: 'piece/1' }> & Asker): Promise<Uint8Array> {
    const copy = this.#copies.get(nodeId);
    if (copy?.copyId !== copyId || ![0, 1].includes(number - copy.newest.number)) {
      throw this.#refusal('has given that copy up');
    }
    copy.forgetLimit();
    copy.forgetLimit = this.#limit(nodeId);
    if (number > copy.newest.number) {
      copy.newest = { number, bytes: this.#file.readSnapshot(copy.snapshotId) };
    }
    const bytes = await copy.newest.bytes;
    if (bytes === null && this.#copies.get(nodeId) === copy) {
      this.#end(nodeId);
    }
    return bytes ?? new Uint8Array(0);
  }

  #limit(nodeId: NodeId): () => void {
    return after(this.#idleMs, () => this.#end(nodeId));
  }

  #end(nodeId: NodeId): void {
    const copy = this.#copies.get(nodeId);
    if (copy !== undefined) {
      this.#copies.delete(nodeId);
      copy.forgetLimit();
      // It fails only when the database is closed, which ends its snapshots, too.
      this.#file.closeSnapshot(copy.snapshotId).catch(() => undefined);
    }
  }

  #refusal(reason: string): SnapshotError {
    return new SnapshotError(`node ${this.#nodeId} ${reason}`);
  }
}
