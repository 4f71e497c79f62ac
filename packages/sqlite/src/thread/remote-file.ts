/** The database file as the thread of the node sees it: the other end of `stateHandlers`. */
import type { AppliedState, Codec, Entry, StateSnapshot, StoreIdentity } from 'zlayer-consensus';
import type { Applied } from '../replica/replica.ts';
import { NOTHING_APPLIED } from '../state-machine/applied-state-bytes.ts';
import { appliedAfter } from '../state-machine/group-entries.ts';
import type { FileCondition } from '../state-machine/sqlite-state-machine.ts';
import type { Call } from './calls.ts';

/** A snapshot that is being read on the other side. */
export interface SnapshotHead extends Pick<StateSnapshot, 'applied'> {
  readonly id: number;
}

export class RemoteFile {
  readonly #call: Call;
  #applied: AppliedState = NOTHING_APPLIED;
  #codec: Codec<Uint8Array, Applied> | null = null;
  #restoring: AsyncIterator<Uint8Array> | null = null;

  constructor(call: Call) {
    this.#call = call;
  }

  get applied(): AppliedState {
    return this.#applied;
  }

  async open(codec: Codec<Uint8Array, Applied>, identity: StoreIdentity): Promise<void> {
    this.#codec = codec;
    // Casts, here and below: these are the results of `stateHandlers`.
    this.#applied = (await this.#call('open', [identity])) as AppliedState;
  }

  async apply(entries: readonly Entry[]): Promise<readonly (Applied | undefined)[]> {
    const sent = entries.map((entry) => ({ ...entry, payload: this.#groupIn(entry) }));
    const transfer = sent.map(({ payload }) => payload.buffer);
    const results = (await this.#call('apply', [sent], { transfer })) as readonly (Applied | undefined)[];
    this.#applied = entries.reduce(appliedAfter, this.#applied);
    return results;
  }

  /** What is decoded has memory of its own, which the other thread can be given. */
  #groupIn({ kind, payload }: Entry): Uint8Array<ArrayBuffer> {
    const request: unknown = kind === 'normal' ? this.#codec?.decodeRequest(payload) : null;
    // A cast: the codec shares no memory.
    return request instanceof Uint8Array ? (request as Uint8Array<ArrayBuffer>) : new Uint8Array(0);
  }

  async persist(): Promise<void> {
    await this.#call('persist', []);
  }

  async condition(): Promise<FileCondition> {
    return (await this.#call('condition', [])) as FileCondition;
  }

  async readPages(first: number, count: number): Promise<Uint8Array> {
    return (await this.#call('readPages', [first, count])) as Uint8Array;
  }

  async openSnapshot(): Promise<SnapshotHead> {
    return (await this.#call('snapshot', [])) as SnapshotHead;
  }

  /** The next piece, or null at the end. */
  async readSnapshot(id: number): Promise<Uint8Array | null> {
    return (await this.#call('readSnapshot', [id])) as Uint8Array | null;
  }

  async closeSnapshot(id: number): Promise<void> {
    await this.#call('closeSnapshot', [id]);
  }

  /** Replaces the file, all or nothing. */
  async restore(applied: AppliedState, chunks: AsyncIterable<Uint8Array>): Promise<void> {
    this.#restoring = chunks[Symbol.asyncIterator]();
    try {
      await this.#call('restore', [applied]);
      this.#applied = applied;
    } finally {
      await this.#restoring.return?.();
      this.#restoring = null;
    }
  }

  /** The next part of the file that is being restored, or null at its end. */
  async nextChunk(): Promise<Uint8Array | null> {
    const next = await this.#restoring?.next();
    return next === undefined || next.done === true ? null : next.value;
  }

  async close(): Promise<void> {
    await this.#call('close', []);
  }
}
