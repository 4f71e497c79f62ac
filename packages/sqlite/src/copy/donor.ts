/**
 * Lets other members copy this node's file as it is at one moment, while writes go on.
 *
 * ```text
 *   probe                        ->  <- this node's id, if its file is sound and far enough
 *   begin                        ->  <- the position of the copy
 *   piece 0, 1, ... and digests  ->  <- the pages that differ; none at all at the end
 * ```
 */
import { hash } from 'node:crypto';
import { type LogIndex, type NodeId, SnapshotError, type StoreIdentity } from 'zlayer-consensus';
import { PAGE_BYTES } from '../file/database-file.ts';
import { encodeAppliedState } from '../state-machine/entries.ts';
import { after } from '../system/pause.ts';
import { randomId } from '../system/random-id.ts';
import type { RemoteFile } from '../thread/remote-file.ts';

export type CopyRequest =
  | { readonly type: 'probe/1' | 'begin/1'; readonly atLeast: LogIndex }
  | { readonly type: 'chunk/1'; readonly copyId: string; readonly number: number; readonly digests: readonly string[] };

export type Requester = Pick<StoreIdentity, 'nodeId' | 'instanceId'>;

export interface CopyStart {
  readonly copyId: string;
  readonly applied: Uint8Array;
}

interface Copy {
  readonly copyId: string;
  readonly snapshotId: number;
  /** The newest piece is asked for again if its answer is lost. */
  lastChunk: { readonly number: number; readonly bytes: Promise<Uint8Array | null> };
  cancelTimer: () => void;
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
  async handle(request: CopyRequest & Requester): Promise<NodeId | CopyStart | ChangedPages> {
    const { nodeId, instanceId } = request;
    // An address may lead to another cluster by mistake.
    if (this.#file.applied.membership.membership.nodes.get(nodeId)?.instanceId !== instanceId) {
      throw this.#rejection(`does not know node ${nodeId} as a member`);
    }
    switch (request.type) {
      case 'probe/1':
        await this.#require(request.atLeast);
        return this.#nodeId;
      case 'begin/1':
        await this.#require(request.atLeast);
        return await this.#begin(nodeId);
      case 'chunk/1':
        return findChangedPages(await this.#read(request), request.digests);
      default:
        throw this.#rejection('runs an older version of zlayer-sqlite');
    }
  }

  close(): void {
    for (const nodeId of this.#copies.keys()) {
      this.#end(nodeId);
    }
  }

  async #require(index: LogIndex): Promise<void> {
    if ((await this.#file.condition()) !== 'valid') {
      throw this.#rejection('has doubts about its own file');
    }
    if (this.#file.applied.lastApplied.index < index) {
      throw this.#rejection(`has not applied entry ${index}`);
    }
  }

  async #begin(nodeId: NodeId): Promise<CopyStart> {
    const { id: snapshotId, applied } = await this.#file.openSnapshot();
    this.#end(nodeId);
    const copyId = randomId(8);
    const lastChunk = { number: -1, bytes: Promise.resolve(null) };
    this.#copies.set(nodeId, { copyId, snapshotId, lastChunk, cancelTimer: this.#startIdleTimer(nodeId) });
    return { copyId, applied: encodeAppliedState(applied) };
  }

  async #read({ nodeId, copyId, number }: Extract<CopyRequest, { type: 'chunk/1' }> & Requester): Promise<Uint8Array> {
    const copy = this.#copies.get(nodeId);
    if (copy?.copyId !== copyId || ![0, 1].includes(number - copy.lastChunk.number)) {
      throw this.#rejection('has given that copy up');
    }
    copy.cancelTimer();
    copy.cancelTimer = this.#startIdleTimer(nodeId);
    if (number > copy.lastChunk.number) {
      copy.lastChunk = { number, bytes: this.#file.readSnapshot(copy.snapshotId) };
    }
    const bytes = await copy.lastChunk.bytes;
    if (bytes === null && this.#copies.get(nodeId) === copy) {
      this.#end(nodeId);
    }
    return bytes ?? new Uint8Array(0);
  }

  #startIdleTimer(nodeId: NodeId): () => void {
    return after(this.#idleMs, () => this.#end(nodeId));
  }

  #end(nodeId: NodeId): void {
    const copy = this.#copies.get(nodeId);
    if (copy !== undefined) {
      this.#copies.delete(nodeId);
      copy.cancelTimer();
      // It fails only when the database is closed, which ends its snapshots, too.
      this.#file.closeSnapshot(copy.snapshotId).catch(() => undefined);
    }
  }

  #rejection(reason: string): SnapshotError {
    return new SnapshotError(`node ${this.#nodeId} ${reason}`);
  }
}

/** One piece of a file, told to a node that has an older one: only the pages whose digests differ travel. */

/** Null stands for a page that the other side has. */
export type ChangedPages = readonly (Uint8Array | null)[];

/** Not CRC-32: among millions of changed pages, one would pass for unchanged now and then. */
export function digestPages(chunk: Uint8Array): readonly string[] {
  return pagesOf(chunk).map(digest);
}

export function findChangedPages(chunk: Uint8Array, digests: readonly string[]): ChangedPages {
  return pagesOf(chunk).map((page, index) => (index < digests.length && digest(page) === digests[index] ? null : page));
}

export function mergePages(own: Uint8Array, changed: ChangedPages): Uint8Array {
  return Buffer.concat(changed.map((page, index) => page ?? pageOf(own, index)));
}

function digest(page: Uint8Array): string {
  return hash('sha256', page, 'base64');
}

function pagesOf(chunk: Uint8Array): readonly Uint8Array[] {
  return Array.from({ length: chunk.byteLength / PAGE_BYTES }, (_, index) => pageOf(chunk, index));
}

function pageOf(chunk: Uint8Array, index: number): Uint8Array {
  return chunk.subarray(index * PAGE_BYTES, (index + 1) * PAGE_BYTES);
}
