/** A lock whose holder can be seen by all, and may tell them something. */
import type { CallOptions, ReadOptions } from 'zlayer-consensus';
import type { KeyValue, PutRequest, RangeRequest } from '../core/requests.ts';
import type { WatchOptions } from '../watch/change-feed.ts';
import type { KeysAccess } from './access.ts';
import { itemOf, prefixRange } from './items.ts';
import { leavable } from './leavable.ts';
import {
  type ChangeOptions,
  contenderPrefix,
  type HeldLock,
  type HeldLockOptions,
  type LockParts,
  takeLock,
} from './lock.ts';
import { look, nextChange } from './next-change.ts';

export interface Leader {
  /** What it tells of itself, as its address. */
  readonly value: string;
  /** See `HeldLock`. */
  readonly token: number;
}

/** What the leader has. Its signal is aborted before anybody else can lead. */
export interface Leadership extends HeldLock {
  /** Changes what others see of this leader. @throws CoordinationError `LEASE_ENDED` when it leads no longer */
  proclaim(value: string, options?: CallOptions): Promise<void>;
  /** Lets the next one lead. If nobody can be told, that takes a TTL. */
  resign(): Promise<void>;
}

export interface ElectionParts extends LockParts {
  readonly access: Pick<KeysAccess, 'range' | 'look' | 'watch'>;
  change(operation: PutRequest, options: ChangeOptions): Promise<unknown>;
}

/** Made by `Coordination.election`. */
export class Election {
  readonly #name: string;
  readonly #prefix: string;
  readonly #parts: ElectionParts;

  /** @internal Use `Coordination.election`. */
  constructor(name: string, parts: ElectionParts) {
    this.#name = name;
    this.#prefix = contenderPrefix(name);
    this.#parts = parts;
  }

  /** Resolves when this candidate leads, after all who came before it. It leads until it resigns or its signal is aborted. */
  async campaign(options: HeldLockOptions = {}): Promise<Leadership> {
    const { held, lease } = await takeLock(this.#parts, this.#name, options);
    // Else a leader that was told to stop would keep all others waiting for as long as its process lives.
    const { signal } = options;
    signal?.addEventListener('abort', () => void lease.end(), { once: true, signal: lease.signal });
    if (signal?.aborted === true) {
      await lease.end();
      throw signal.reason;
    }
    const { token, proof } = held;
    return {
      token,
      proof,
      get signal() {
        return held.signal;
      },
      proclaim: async (value, callOptions) => {
        const put = { type: 'put', key: proof.key, value: Buffer.from(value), lease: null } as const;
        await this.#parts.change(put, { ...callOptions, lock: held });
      },
      resign: () => lease.end(),
    };
  }

  /** Who leads; `null` if nobody does. It may be gone for up to a TTL. */
  async leader(options?: ReadOptions): Promise<Leader | null> {
    const { keyValues } = await this.#parts.access.range(this.#first, options);
    return leaderOf(keyValues[0]);
  }

  /**
   * Shows who leads as this node learns it: now, and after each change of the leader or of its value. Whoever reads slowly
   * sees the newest, not all that were in between. Ends with the signal.
   * @throws CoordinationError `CLOSED` when the node stops
   */
  watch({ signal }: WatchOptions = {}): AsyncGenerator<Leader | null, void, undefined> {
    return leavable(signal, (own) => this.#watch({ signal: own }));
  }

  async *#watch(options: WatchOptions): AsyncGenerator<Leader | null, void, undefined> {
    let shownRevision: number | null = null;
    for (;;) {
      const seen = await look(this.#parts.access, this.#first, options);
      if (seen === null) {
        return;
      }
      const { keyValues, revision } = seen;
      const [first] = keyValues;
      const changedRevision = first?.modRevision ?? 0;
      if (changedRevision !== shownRevision) {
        yield leaderOf(first);
      }
      shownRevision = changedRevision;
      const range = first === undefined ? prefixRange(this.#prefix) : { key: first.key };
      await nextChange(this.#parts.access, { ...range, fromRevision: revision + 1 }, options);
    }
  }

  /** Whoever came first. */
  get #first(): RangeRequest {
    return { type: 'range', ...prefixRange(this.#prefix), sortBy: 'createRevision', limit: 1 };
  }
}

function leaderOf(first: KeyValue | undefined): Leader | null {
  return first === undefined ? null : { value: String(itemOf(first).value), token: first.createRevision };
}
