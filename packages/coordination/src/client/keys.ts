/** What an application does with the replicated keys, on a node or from outside. */
import type { CallOptions, ReadOptions } from 'zlayer-consensus';
import type { Freshness } from 'zlayer-consensus/client';
import { checkRequest } from '../core/check-request.ts';
import type {
  DeleteRequest,
  DeleteResponse,
  GrantRequest,
  PutRequest,
  PutResponse,
  RefusedResponse,
  Response,
  SingleRequest,
  TransactionRequest,
  TransactionResponse,
} from '../core/requests.ts';
import { CoordinationError } from '../errors.ts';
import { grantLease } from '../lease/grant-lease.ts';
import { Lease } from '../lease/lease.ts';
import type { Ports } from '../system/system-ports.ts';
import type { WatchOptions } from '../watch/change-feed.ts';
import type { WatchRequest } from '../watch/watcher.ts';
import { abortWhenGone } from './abort-when-gone.ts';
import type { KeysAccess } from './access.ts';
import { bytesOf, checkFunction, checkOptionNames, type Names } from './check-arguments.ts';
import { Election } from './election.ts';
import { Holdings } from './holdings.ts';
import { type Item, itemOf, itemsOf, prefixRange, type WatchedItems } from './items.ts';
import { leavable } from './leavable.ts';
import {
  type ChangeOptions,
  type HeldLock,
  type HeldLockOptions,
  type LockOptions,
  type LockParts,
  takeLock,
} from './lock.ts';
import { look, nextChange } from './next-change.ts';
import { persist } from './persist.ts';

export interface PutOptions extends ChangeOptions {
  /** The key is deleted when it ends. */
  readonly lease?: Lease;
}

export interface LeaseOptions extends CallOptions {
  /** How long the keys stay when their holder is gone. Default 10,000; at least 1000, and a few times an election timeout. */
  readonly ttlMs?: number;
}

export type WatchPrefixOptions = Omit<WatchRequest, 'key' | 'end'> & WatchOptions;

const WATCH_OPTIONS: Names<WatchPrefixOptions> = {
  fromRevision: true,
  only: true,
  withPrevious: true,
  withProgress: true,
  signal: true,
};

const TTL_MS = 10_000;

/** Calls fail as those of the node do, and with a `CoordinationError` for what is refused. */
export abstract class Keys {
  protected readonly access: KeysAccess;
  protected readonly holdings: Holdings = new Holdings();
  readonly #ports: Ports;
  readonly #lockParts: LockParts;

  protected constructor(access: KeysAccess, ports: Ports) {
    this.access = access;
    this.#ports = ports;
    this.#lockParts = {
      ...ports,
      access,
      queues: access.queues,
      grant: (lockOptions, put) => this.#grant(lockOptions, put),
    };
  }

  /**
   * How stale `watch`, `follow`, `election().watch` and `config` may be: they wait through outages without failing.
   * On a node, `staleMs` is 0 while the node is ready, and otherwise the time since it was, with a `STALE` error.
   * On a client it is that of `ConsensusClient.freshness`: at most about 10,000 while a healthy cluster is watched.
   */
  freshness(): Freshness {
    return this.access.freshness();
  }

  /** What the key holds, as fresh as `consistency` asks for; `null` if there is none. */
  async get(key: string, options?: ReadOptions): Promise<Item | null> {
    const { keyValues } = await this.access.range({ type: 'range', key: bytesOf('key', key) }, options);
    return keyValues.map(itemOf)[0] ?? null;
  }

  /** All keys that begin with `prefix`, in their order. */
  async list(prefix: string, options?: ReadOptions): Promise<readonly Item[]> {
    const { keyValues } = await this.access.range({ type: 'range', ...prefixRange(prefix) }, options);
    return keyValues.map(itemOf);
  }

  /** Resolves with the revision that it made. */
  async put(key: string, value: string | Uint8Array, { lease, ...options }: PutOptions = {}): Promise<number> {
    if (lease !== undefined && !(lease instanceof Lease)) {
      throw new TypeError('lease must be one of `keys.lease()`');
    }
    const request = {
      type: 'put',
      key: bytesOf('key', key),
      value: bytesOf('value', value),
      ...(lease && { lease: lease.id }),
    } as const;
    const { revision } = await this.#change(request, options);
    return revision;
  }

  /** Resolves with whether there was such a key. */
  async delete(key: string, options: ChangeOptions = {}): Promise<boolean> {
    const response = await this.#change({ type: 'delete', key: bytesOf('key', key) }, options);
    return response.type === 'delete' && response.deleted > 0;
  }

  /** Compares, then runs one list of operations or the other, all at once. */
  async txn(transaction: Omit<TransactionRequest, 'type'>, options: CallOptions = {}): Promise<TransactionResponse> {
    // A cast: a transaction that is not refused has an answer of its own.
    return (await this.#propose({ type: 'transaction', ...transaction }, options)) as TransactionResponse;
  }

  /** Grants a lease, which is renewed until it is ended or this process is. */
  lease(options: LeaseOptions = {}): Promise<Lease> {
    return this.#grant(options);
  }

  /** What happens to the keys that begin with `prefix`, from now on or from an older revision: see `state.watch`. */
  watch(prefix: string, options: WatchPrefixOptions = {}): AsyncIterable<WatchedItems> {
    checkOptionNames(options, WATCH_OPTIONS);
    const { signal, ...request } = options;
    const watched = { ...request, ...prefixRange(prefix) };
    return leavable(signal, (own) => itemsOf(this.access.watch(watched, { signal: own })));
  }

  /**
   * All keys that begin with `prefix`: now, on a node as it knows them, and again whenever they have changed. Whoever
   * reads slowly sees the newest, not all that were in between: for that there is `watch`, which is also cheaper where
   * the keys are many, since all are read for each list. Ends with the signal.
   * @throws CoordinationError `CLOSED` when the node stops
   */
  follow(prefix: string, { signal }: WatchOptions = {}): AsyncGenerator<readonly Item[], void, undefined> {
    return leavable(signal, (own) => this.#follow(prefix, { signal: own }));
  }

  async *#follow(prefix: string, options: WatchOptions): AsyncGenerator<readonly Item[], void, undefined> {
    const range = prefixRange(prefix);
    for (;;) {
      const seen = await look(this.access, { type: 'range', ...range }, options);
      if (seen === null) {
        return;
      }
      const { keyValues, revision } = seen;
      yield keyValues.map(itemOf);
      await nextChange(this.access, { ...range, fromRevision: revision + 1 }, options);
    }
  }

  /**
   * Runs the task while no one else holds the lock, in the order of the calls. Rejects when the lock was lost before the
   * task ended, whatever came of it: see `HeldLock` for what it must do about that.
   * Otherwise it ends with the task, while the lock is being given back: `shutdown` and `close` wait for that.
   */
  lock<T>(name: string, options: HeldLockOptions, task: (held: HeldLock) => T | Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => void this.#hold(name, options, task, resolve).catch(reject));
  }

  /** Who leads by holding the lock `name`, also in a `leaderTask`: to be seen by all, and to campaign for. */
  election(name: string): Election {
    return new Election(name, {
      ...this.#lockParts,
      access: this.access,
      change: (operation, options) => this.#change(operation, options),
    });
  }

  /**
   * Runs a task on one of the nodes that ask for it, as the holder of the lock `name`, and on the next one when it returns
   * or its node is gone. Resolves when the task has returned here, or has ended after the signal.
   *
   * This node is in the queue again a second after its lock was lost, or after the task threw what may pass: `LEASE_ENDED`,
   * or a `ConsensusError` whose `retry` is not `'never'`, such as `TIMEOUT` or `INDETERMINATE` during an election.
   * @throws whatever else the task throws while it has the lock; `STOPPED` and `FATAL`
   */
  async leaderTask(
    name: string,
    options: HeldLockOptions,
    task: (held: HeldLock) => void | Promise<void>,
  ): Promise<void> {
    await this.holdings.run(options.signal, (signal) =>
      persist({ ...this.#ports, signal }, () => this.#hold(name, options, task)),
    );
  }

  /**
   * Keeps a key as long as this process lives: others see in `list` and `follow` who is there. Resolves after the signal,
   * when the key is gone. A key that somebody deletes comes back after a second; one that somebody overwrites is left to
   * them for as long as it is there.
   *
   * `task` is for what others must not take over before it has ended here: it runs while the key is there, and its signal
   * is aborted before others can see the key vanish, unless they remove it themselves: then right after. It runs again when
   * the key is back. When it returns, that is the end; what it throws counts as in `leaderTask`.
   */
  async register(
    key: string,
    value: string | Uint8Array,
    options: LockOptions = {},
    task: (signal: AbortSignal) => void | Promise<void> = whenAborted,
  ): Promise<void> {
    const put = { key: bytesOf('key', key), value: bytesOf('value', value) };
    const attempt = async (signal: AbortSignal): Promise<void> => {
      const lease = await this.#grant({ ...options, signal }, put);
      // Only a deletion aborts the lease. If an overwrite did, two owners of one key would overwrite each other forever.
      void abortWhenGone(this.#lockParts, lease, { key: put.key });
      try {
        // If the lease or the key was lost, all begins again.
        await within(lease, () => task(AbortSignal.any([lease.signal, signal])));
      } finally {
        await lease.end();
      }
    };
    await this.holdings.run(options.signal, (signal) => persist({ ...this.#ports, signal }, () => attempt(signal)));
  }

  /** Resolves when the lock is given back; `onResult` is told before that. */
  async #hold<T>(
    name: string,
    options: HeldLockOptions,
    task: (held: HeldLock) => T | Promise<T>,
    onResult?: (result: T) => void,
  ): Promise<void> {
    checkFunction('task', task);
    await this.holdings.run(options.signal, async (signal) => {
      const { held, lease } = await takeLock(this.#lockParts, name, { ...options, signal });
      try {
        const result = await within(lease, () => task(held));
        onResult?.(result);
      } finally {
        await lease.end();
      }
    });
  }

  /** If need be with a key that begins and ends with it. */
  async #grant({ ttlMs = TTL_MS, ...options }: LeaseOptions, put?: GrantRequest['put']): Promise<Lease> {
    const parts = { ...this.#ports, node: this.access, renewals: this.access.renewals };
    const lease = await grantLease(parts, { ttlMs, ...(put && { put }) }, options);
    this.holdings.add(lease);
    return lease;
  }

  async #change(
    operation: PutRequest | DeleteRequest,
    { lock, ...options }: ChangeOptions,
  ): Promise<PutResponse | DeleteResponse> {
    // Casts: the answers to puts and deletes, which are not refused here.
    if (lock === undefined) {
      return (await this.#propose(operation, options)) as PutResponse | DeleteResponse;
    }
    const transaction = { compare: [lock.proof], success: [operation], failure: [] };
    const { responses } = await this.txn(transaction, options);
    if (responses.length === 0) {
      throw new CoordinationError('LEASE_ENDED', 'the lock is lost: nothing was changed');
    }
    return responses[0] as PutResponse | DeleteResponse;
  }

  async #propose(request: SingleRequest, options: CallOptions): Promise<Exclude<Response, RefusedResponse>> {
    checkRequest(request);
    const response = await this.access.propose(request, options);
    if (response.type === 'refused') {
      throw new CoordinationError(response.code, response.message);
    }
    return response;
  }
}

/** That the lease was lost counts more than what came of the task, which may have thrown only because it was told so. */
async function within<T>(lease: Lease, task: () => T | Promise<T>): Promise<T> {
  try {
    return await task();
  } finally {
    lease.signal.throwIfAborted();
  }
}

async function whenAborted(signal: AbortSignal): Promise<void> {
  if (signal.aborted) {
    return;
  }
  await new Promise((resolve) => signal.addEventListener('abort', resolve, { once: true }));
}
