/** Leader election: a lock whose holder publishes a value that every process can observe. */

import type { CallOptions, ReadOptions } from 'zlayer-consensus';
import { checkOptions } from 'zlayer-consensus/toolkit';
import type { KeyValue, PutRequest, RangeRequest } from '../core/requests.ts';
import type { WatchOptions } from '../watch/change-feed.ts';
import type { KeysAccess } from './access.ts';
import { itemOf, prefixRange } from './items.ts';
import {
  acquireLock,
  CAMPAIGN_OPTIONS,
  type CampaignOptions,
  type ChangeOptions,
  contenderPrefix,
  type HeldLock,
  type LockDeps,
} from './lock.ts';
import { nextChange, readCurrent, startWatch, WATCH_OPTIONS } from './observe.ts';

/** The leader of an election, as observers see it. */
export interface Leader {
  /** The value that the leader published, such as its address. */
  readonly value: string;
  /** The leader's fencing token. See `HeldLock.token`. */
  readonly token: number;
}

/** The handle of the elected candidate. Its signal aborts before the lease expires and another candidate is elected. */
export interface Leadership extends HeldLock {
  /**
   * Publishes a new value without a new election.
   * @throws CoordinationError `LEASE_ENDED` if this candidate is no longer the leader
   */
  proclaim(value: string, options?: CallOptions): Promise<void>;
  /** Gives up leadership. If the cluster is unreachable, the next candidate is elected when the lease expires. */
  resign(): Promise<void>;
}

export interface ElectionDeps extends LockDeps {
  readonly access: Pick<KeysAccess, 'signal' | 'propose' | 'range' | 'readMonotonic' | 'watch'>;
  change(operation: PutRequest, options: ChangeOptions): Promise<unknown>;
}

/** A named leader election, modeled on etcd's `concurrency.Election`. Returned by `Keys.election`. */
export class Election {
  readonly #name: string;
  readonly #prefix: string;
  readonly #deps: ElectionDeps;

  /** @internal Use `Keys.election`. */
  constructor(name: string, deps: ElectionDeps) {
    this.#name = name;
    this.#prefix = contenderPrefix(name);
    this.#deps = deps;
  }

  /**
   * Waits until this candidate is elected. Candidates are elected in the order in which they campaigned.
   * @param options Aborting `signal` cancels the campaign, or resigns after the election.
   * @returns The leadership, which lasts until it is resigned or its signal aborts.
   * @throws CoordinationError `LEASE_ENDED` if the candidate's lease is lost while it waits, or `LOCK_HELD` after
   * `waitMs`
   */
  async campaign(options: CampaignOptions = {}): Promise<Leadership> {
    checkOptions('campaign', options, CAMPAIGN_OPTIONS);
    const { held, lease } = await acquireLock(this.#deps, this.#name, options);
    // Resign on abort. Otherwise an aborted leader would block all other candidates until its process exits.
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
        await this.#deps.change(put, { ...callOptions, lock: held });
      },
      resign: () => lease.end(),
    };
  }

  /**
   * Returns the current leader, or `null` if there is none. A crashed leader is reported until its lease expires.
   * @throws ConsensusError `TIMEOUT` if the read cannot be served in time
   */
  async leader(options?: ReadOptions): Promise<Leader | null> {
    const { keyValues } = await this.#deps.access.range(this.#first, options);
    return leaderOf(keyValues[0]);
  }

  /**
   * Yields the current leader, and again whenever the leader or its value changes. A slow reader skips to the latest
   * state.
   * @throws from `next`: the signal's reason, or `FATAL` if the node fails. The iteration ends at `shutdown` or `close`.
   */
  watch(options: WatchOptions = {}): AsyncGenerator<Leader | null, void, undefined> {
    checkOptions('watch', options, WATCH_OPTIONS);
    return startWatch(this.#deps.access, options.signal, (own) => this.#watch({ signal: own }));
  }

  async *#watch(options: WatchOptions): AsyncGenerator<Leader | null, void, undefined> {
    let yieldedRevision: number | null = null;
    for (;;) {
      const seen = await readCurrent(this.#deps.access, this.#first, options);
      if (seen === null) {
        return;
      }
      const { keyValues, revision } = seen;
      const [first] = keyValues;
      const changedRevision = first?.modRevision ?? 0;
      if (changedRevision !== yieldedRevision) {
        yield leaderOf(first);
      }
      yieldedRevision = changedRevision;
      const range = first === undefined ? prefixRange(this.#prefix) : { key: first.key };
      await nextChange(this.#deps.access, { ...range, fromRevision: revision + 1 }, options);
    }
  }

  /** The request that reads the oldest candidate key, which is the leader's. */
  get #first(): RangeRequest {
    return { type: 'range', ...prefixRange(this.#prefix), sortBy: 'createRevision', limit: 1 };
  }
}

function leaderOf(first: KeyValue | undefined): Leader | null {
  return first === undefined ? null : { value: String(itemOf(first).value), token: first.createRevision };
}
