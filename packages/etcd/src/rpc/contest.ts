/**
 * Whoever has the oldest of the keys below a name holds it: a lock, or the lead in an election. Clients of etcd that
 * have code for it do the same with keys and leases, so that all of them wait for each other.
 */
import {
  CompactedError,
  type KeyValue,
  type Operation,
  type RangeResponse,
  type TransactionResponse,
  type WatchRequest,
} from 'zlayer-coordination';
import type { Member } from '../member/member.ts';
import { randomId } from '../system/timers.ts';
import { StatusError } from './status.ts';
import { status } from './status-codes.ts';

/** Of a lease that the client did not bring. */
const LEASE_MS = 60_000;

export interface Contender {
  readonly key: Uint8Array;
  readonly createRevision: number;
  readonly lease: bigint;
  /** In which it entered, or was found to be there. */
  readonly revision: number;
}

export class Contest {
  readonly #member: Member;
  readonly #prefix: Buffer;

  constructor(member: Member, name: Uint8Array) {
    this.#member = member;
    this.#prefix = Buffer.concat([name, Buffer.from('/')]);
  }

  /**
   * Resolves when it is first; when the signal comes before, its key is removed, unless the client may hold it.
   * @throws StatusError when the lease has ended
   */
  async win(givenLease: bigint, value: Uint8Array, signal: AbortSignal): Promise<Contender> {
    const lease = givenLease === 0n ? await this.#grant(signal) : givenLease;
    const key = Buffer.concat([this.#prefix, Buffer.from(lease.toString(16))]);
    const own = { type: 'range', key } as const;
    const isNew = { key, is: '=', field: 'createRevision', operand: 0 } as const;
    const success: readonly Operation[] = [{ type: 'put', key, value, lease }, own];
    const entry = { type: 'transaction', compare: [isNew], success, failure: [own] } as const;
    await this.#member.whenLeaderKnown(signal);
    // Without the signal: a key that it may have left could not be removed.
    const { responses, revision } = await this.#member.change(entry);
    const found = responses.at(-1);
    const [entered] = found?.type === 'range' ? found.keyValues : [];
    const createRevision = entered?.createRevision ?? 0;
    const contender = { key, createRevision, lease, revision };
    if (entered !== undefined && Buffer.compare(entered.value, value) !== 0) {
      // It ran before with the same lease, and says something else now.
      await change(this.#member, contender, { type: 'put', key, value, lease });
    }
    try {
      await this.#whenFirst(createRevision, signal);
    } catch (error) {
      // This may come late. If the key is first by then, a client with a lease may have asked again, and hold the lock.
      const isFirst = { ...this.#range, is: '>', field: 'createRevision', operand: createRevision - 1 } as const;
      const removal = { type: 'delete', key } as const;
      const unlessFirst = { type: 'transaction', compare: [isFirst], success: [], failure: [removal] } as const;
      await change(this.#member, contender, givenLease === 0n ? removal : unlessFirst);
      throw error;
    }
    const { keyValues } = await this.#member.read('linearizable', (state) => state.range(own));
    if (keyValues[0]?.createRevision !== createRevision) {
      throw new StatusError(status.UNKNOWN, 'mutex: session is expired');
    }
    return contender;
  }

  /** The first of all, if there is one. */
  async first(): Promise<KeyValue | undefined> {
    return (await this.#readFirst()).keyValues[0];
  }

  /** The first now, and each one that follows or says something else. What others do meanwhile wakes nobody. */
  async *leaders(signal: AbortSignal): AsyncGenerator<KeyValue, void, undefined> {
    for (let shownRevision = 0; !signal.aborted; ) {
      const { keyValues, revision } = await this.#readFirst();
      const [first] = keyValues;
      if (first !== undefined && first.modRevision !== shownRevision) {
        shownRevision = first.modRevision;
        yield first;
      }
      const range = first === undefined ? this.#range : { key: first.key };
      await this.#nextChange({ ...range, fromRevision: revision + 1 }, signal);
    }
  }

  #readFirst(): Promise<RangeResponse> {
    const request = { type: 'range', ...this.#range, sortBy: 'createRevision', limit: 1 } as const;
    return this.#member.read('linearizable', (state) => state.range(request));
  }

  /** Also resolves with the signal, and when only the state can tell what has changed. */
  async #nextChange(request: WatchRequest, signal: AbortSignal): Promise<void> {
    try {
      const watched = this.#member.state.watch(request, { signal });
      await watched.next();
      await watched.return?.();
    } catch (error) {
      if (!(error instanceof CompactedError)) {
        throw error;
      }
    }
  }

  /** The keys of all. */
  get #range(): { readonly key: Uint8Array; readonly end: Uint8Array } {
    const end = Buffer.from(this.#prefix);
    // What follows a slash.
    end[end.length - 1] = 0x30;
    return { key: this.#prefix, end };
  }

  /** Waits for the one before, not for all: else each who leaves would wake up everybody. */
  async #whenFirst(createRevision: number, signal: AbortSignal): Promise<void> {
    const older = {
      sortBy: 'createRevision',
      isDescending: true,
      limit: 1,
      maxCreateRevision: createRevision - 1,
    } as const;
    for (;;) {
      const request = { type: 'range', ...this.#range, ...older } as const;
      const { keyValues, revision } = await this.#member.read('linearizable', (state) => state.range(request));
      const [before] = keyValues;
      if (before === undefined) {
        return;
      }
      await this.#nextChange({ key: before.key, only: 'delete', fromRevision: revision + 1 }, signal);
      signal.throwIfAborted();
    }
  }

  async #grant(signal: AbortSignal): Promise<bigint> {
    const lease = randomId();
    await this.#member.change({ type: 'grant', lease, ttlMs: LEASE_MS }, signal);
    return lease;
  }
}

/** Changes a key if it is still that of the contender. */
export async function change(
  member: Member,
  { key, createRevision }: Pick<Contender, 'key' | 'createRevision'>,
  operation: Operation,
  signal?: AbortSignal,
): Promise<TransactionResponse> {
  const isOwn = { key, is: '=', field: 'createRevision', operand: createRevision } as const;
  return await member.change({ type: 'transaction', compare: [isOwn], success: [operation], failure: [] }, signal);
}
