/**
 * Serves a point-in-time copy of this node's database file to other members, while writes continue. The client side is
 * in fetcher.ts.
 *
 * ```text
 *   request                               response
 *   probe                                 null, if its file is valid and recent enough
 *   begin                                 the ID and applied state of the copy
 *   chunk 0, 1, ... with page digests     the pages that differ; an empty list marks the end
 * ```
 */
import { hash } from 'node:crypto';
import { type LogIndex, type NodeId, SnapshotError } from 'zlayer-consensus';
import type { StoreIdentity } from 'zlayer-consensus/ports';
import { PAGE_BYTES } from '../../file/database-file.ts';
import { encodeAppliedState } from '../../replica/state-machine/entries.ts';
import { after } from '../../system/pause.ts';
import { randomId } from '../../system/random-id.ts';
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
  /** The chunk that was read last. It is kept because the requester asks for it again if the response is lost. */
  lastChunk: { readonly number: number; readonly bytes: Promise<Uint8Array | null> };
  cancelTimer: () => void;
  readonly release: (() => void) | undefined;
}

export interface DonorDeps {
  readonly nodeId: NodeId;
  /** A copy is abandoned when no chunk has been requested for this long. */
  readonly idleMs: number;
  /** Keeps this node from hibernating during a copy, until the returned function is called. */
  readonly retain?: (() => () => void) | undefined;
}

export class Donor {
  readonly #file: RemoteFile;
  readonly #nodeId: NodeId;
  readonly #idleMs: number;
  readonly #retain: DonorDeps['retain'];
  /** The copy in progress for each requesting member. A member's new copy ends its previous copy. */
  readonly #copies = new Map<NodeId, Copy>();

  constructor(file: RemoteFile, { nodeId, idleMs, retain }: DonorDeps) {
    this.#file = file;
    this.#nodeId = nodeId;
    this.#idleMs = idleMs;
    this.#retain = retain;
  }

  /** @throws SnapshotError if this node cannot serve the request, so the requester must try another member */
  async handle(request: CopyRequest & Requester): Promise<null | CopyStart | ChangedPages> {
    const { nodeId, instanceId } = request;
    // Serve only known members, because a node of a different cluster could call through a misconfigured address.
    const { nodes } = this.#file.applied.membership.membership;
    if (nodes.get(nodeId)?.instanceId !== instanceId) {
      throw this.#rejection(`does not know node ${nodeId} as a member`);
    }
    switch (request.type) {
      case 'probe/1':
        await this.#require(request.atLeast);
        return null;
      case 'begin/1':
        await this.#require(request.atLeast);
        return await this.#begin(nodeId);
      case 'chunk/1':
        return findChangedPages(await this.#read(request), request.digests);
      default:
        throw this.#rejection('does not support this request: it runs an older version of zlayer-sqlite');
    }
  }

  close(): void {
    for (const nodeId of this.#copies.keys()) {
      this.#end(nodeId);
    }
  }

  async #require(index: LogIndex): Promise<void> {
    const condition = await this.#file.condition();
    if (condition !== 'valid') {
      throw this.#rejection(`cannot serve a copy: its own database file is ${condition}`);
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
    const cancelTimer = this.#startIdleTimer(nodeId);
    this.#copies.set(nodeId, { copyId, snapshotId, lastChunk, cancelTimer, release: this.#retain?.() });
    return { copyId, applied: encodeAppliedState(applied) };
  }

  async #read({ nodeId, copyId, number }: Extract<CopyRequest, { type: 'chunk/1' }> & Requester): Promise<Uint8Array> {
    const copy = this.#copies.get(nodeId);
    if (copy?.copyId !== copyId || !isSameOrNext(number, copy.lastChunk.number)) {
      throw this.#rejection('has abandoned the requested copy');
    }
    copy.cancelTimer();
    copy.cancelTimer = this.#startIdleTimer(nodeId);
    if (number > copy.lastChunk.number) {
      copy.lastChunk = { number, bytes: this.#file.readSnapshot(copy.snapshotId) };
    }
    let bytes: Uint8Array | null = null;
    try {
      bytes = await copy.lastChunk.bytes;
      return bytes ?? new Uint8Array(0);
    } catch (error) {
      throw this.#rejection(`cannot read its database: ${error}`);
    } finally {
      // End the copy after its last chunk, and also after a failure, because an open snapshot would keep this node from
      // replacing a damaged file.
      if (bytes === null && this.#copies.get(nodeId) === copy) {
        this.#end(nodeId);
      }
    }
  }

  #startIdleTimer(nodeId: NodeId): () => void {
    return after(this.#idleMs, () => this.#end(nodeId));
  }

  #end(nodeId: NodeId): void {
    const copy = this.#copies.get(nodeId);
    if (copy !== undefined) {
      this.#copies.delete(nodeId);
      copy.cancelTimer();
      copy.release?.();
      // This fails only if the database is closed, which also closes its snapshots.
      this.#file.closeSnapshot(copy.snapshotId).catch(() => undefined);
    }
  }

  #rejection(reason: string): SnapshotError {
    return new SnapshotError(`node ${this.#nodeId} ${reason}`);
  }
}

/** A requester may ask for the next chunk, or again for the last one. */
function isSameOrNext(number: number, lastNumber: number): boolean {
  const distance = number - lastNumber;
  return distance === 0 || distance === 1;
}

/** The pages of one chunk. Null stands for a page whose digest matches, so the requester already has it. */
export type ChangedPages = readonly (Uint8Array | null)[];

/**
 * Returns the SHA-256 digest of each page. CRC-32 is too weak here: among millions of changed pages, one would
 * occasionally appear unchanged.
 */
export function digestPages(chunk: Uint8Array): readonly string[] {
  return pagesOf(chunk).map(digest);
}

function findChangedPages(chunk: Uint8Array, digests: readonly string[]): ChangedPages {
  return pagesOf(chunk).map((page, index) => {
    const isUnchanged = index < digests.length && digest(page) === digests[index];
    return isUnchanged ? null : page;
  });
}

export function mergePages(own: Uint8Array, changed: ChangedPages): Uint8Array {
  return Buffer.concat(changed.map((page, index) => page ?? pageOf(own, index)));
}

function digest(page: Uint8Array): string {
  return hash('sha256', page, 'base64');
}

/** Splits a chunk into pages. The checksum at the end of a copy is returned as a short page. */
function pagesOf(chunk: Uint8Array): readonly Uint8Array[] {
  return Array.from({ length: Math.ceil(chunk.byteLength / PAGE_BYTES) }, (_, index) => pageOf(chunk, index));
}

function pageOf(chunk: Uint8Array, index: number): Uint8Array {
  return chunk.subarray(index * PAGE_BYTES, (index + 1) * PAGE_BYTES);
}
