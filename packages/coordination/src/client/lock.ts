/**
 * A fair distributed lock, following etcd's recipe. Each contender creates a key with a lease and waits until all older
 * keys of the lock are deleted, so a release wakes exactly one contender. A semaphore with n permits admits the n
 * oldest contenders.
 */
import type { CallOptions } from 'zlayer-consensus';
import { Deadline, DURATION, fixedPause, type OptionRules, POSITIVE, retry, SIGNAL } from 'zlayer-consensus/toolkit';
import type {
  Comparison,
  GrantRequest,
  PutRequest,
  RangeRequest,
  RangeResponse,
  TransactionResponse,
} from '../core/requests.ts';
import { CoordinationError, rejectionError } from '../errors.ts';
import type { Lease } from '../lease/lease.ts';
import { REQUEST_RETRY_MS, RESTART_MS, transientOr } from '../retry-policy.ts';
import type { Ports } from '../system/system-ports.ts';
import type { KeysAccess } from './access.ts';
import { bytesOf } from './check-arguments.ts';
import { INTERNAL_PREFIX, itemOf, prefixRange } from './items.ts';
import { type Contender, contenderKey, holdersOf, type LockQueues } from './lock-queue.ts';
import { nextChange, readCurrent } from './observe.ts';

/** Options of `Keys.register`, shared by locks and elections. */
export interface LockOptions {
  /** Cancels the wait for the lock. Once the lock is held, it aborts `held.signal`. */
  readonly signal?: AbortSignal;
  /** The TTL of the lease in milliseconds, which is how long a crashed holder blocks others. Default 10,000. */
  readonly ttlMs?: number;
}

/** Options of `Keys.leaderTask`, shared by locks and elections. */
export interface HeldLockOptions extends LockOptions {
  /** A value for observers of the election, such as the holder's address. Default: the empty string. */
  readonly value?: string;
}

/** Options of `Election.campaign`, shared by locks. */
export interface CampaignOptions extends HeldLockOptions {
  /**
   * The longest wait for the lock, in milliseconds, after which the call fails with `LOCK_HELD`. With 0, the call fails
   * at once unless the lock is free, and never enters the queue. Unlike `signal`, it has no effect once the lock is
   * held. Requests to the cluster have their usual timeouts. Default: no limit.
   */
  readonly waitMs?: number;
}

/** Options of `Keys.lock`. */
export interface AcquireOptions extends CampaignOptions {
  /**
   * The number of callers that may hold the lock at a time, which makes it a semaphore. If callers pass different
   * values, the lowest among the holders applies. Default 1.
   */
  readonly permits?: number;
}

/** The rules for `LockOptions`. `ttlMs` is validated later, when the lease is granted. */
export const LOCK_OPTIONS: OptionRules<LockOptions> = { signal: SIGNAL, ttlMs: true };
export const HELD_LOCK_OPTIONS: OptionRules<HeldLockOptions> = { ...LOCK_OPTIONS, value: true };
export const CAMPAIGN_OPTIONS: OptionRules<CampaignOptions> = { ...HELD_LOCK_OPTIONS, waitMs: DURATION };
export const ACQUIRE_OPTIONS: OptionRules<AcquireOptions> = { ...CAMPAIGN_OPTIONS, permits: POSITIVE };

/** A lock that this process holds. */
export interface HeldLock {
  /**
   * The fencing token, which is greater than the token of every earlier holder. External systems should reject a token
   * lower than the highest one they have seen. Nothing else stops a holder that was paused and does not know yet that
   * it lost the lock. The holders of a semaphore have different tokens, in the order of their requests.
   */
  readonly token: number;
  /**
   * Aborts before the lease can expire, measured by this process's monotonic clock, and when the caller's signal
   * aborts. If the lock's key is deleted or its lease is revoked, the signal aborts immediately afterwards.
   */
  readonly signal: AbortSignal;
  /** A comparison for `txn` that is true only while the lock is held. */
  readonly proof: Comparison;
}

/** Options of writes. */
export interface ChangeOptions extends CallOptions {
  /**
   * Applies the write only if this lock is still held. Otherwise the call fails with `LEASE_ENDED`. An explicit
   * `undefined` is rejected with a `TypeError`.
   */
  readonly lock?: HeldLock;
}

/** Returns the prefix of a lock's contender keys. It overlaps neither other locks nor application keys. */
export function contenderPrefix(name: string): string {
  if (typeof name === 'string' && name !== '' && !name.includes('\0')) {
    return `${INTERNAL_PREFIX}lock${INTERNAL_PREFIX}${name}${INTERNAL_PREFIX}`;
  }
  throw new CoordinationError('MALFORMED', 'a lock name must be a non-empty string without zero bytes');
}

/** Returns the name of the lock to which a key or a prefix belongs, or `null` if it belongs to none. */
export function lockNameOf(key: string): string | null {
  const [before, kind, name = null, ...rest] = key.split(INTERNAL_PREFIX);
  const hasContenderPrefix = before === '' && kind === 'lock' && rest.length > 0;
  return hasContenderPrefix ? name : null;
}

export interface LockDeps extends Pick<Ports, 'random'>, HeldKeyDeps {
  readonly access: Pick<KeysAccess, 'propose' | 'range' | 'readMonotonic' | 'watch'>;
  readonly queues: Pick<LockQueues, 'whenFirst'>;
  grant(options: CallOptions & { readonly ttlMs?: number }, put?: GrantRequest['put']): Promise<Lease>;
}

/** The caller must end the lease to release the lock. */
export interface AcquiredLock {
  readonly held: HeldLock;
  readonly lease: Lease;
}

/** Resolves when the lock is held. */
export async function acquireLock(deps: LockDeps, name: string, given: AcquireOptions): Promise<AcquiredLock> {
  const { queues, random, clock, grant } = deps;
  const { value = '', waitMs, permits = 1, ...options } = given;
  const startedMs = clock.nowMs();
  const prefix = contenderPrefix(name);
  const key = contenderKey(prefix, random.uniqueId(), permits);
  const put = { key: Buffer.from(key), value: bytesOf('value', value) };
  const refusal = () =>
    new CoordinationError('LOCK_HELD', `the lock ${JSON.stringify(name)} was not free within ${waitMs} ms`);
  const oldest = waitMs === 0 ? await deps.access.range(oldestOf(prefix, permits), { signal: options.signal }) : null;
  if (oldest !== null && !hasRoom(oldest, prefix, key)) {
    throw refusal();
  }
  const lease = await grant(options, oldest === null ? put : undefined);
  try {
    const signal = options.signal === undefined ? lease.signal : AbortSignal.any([lease.signal, options.signal]);
    const contender = { prefix, key, signal, revision: lease.revision };
    let token: number | null;
    if (oldest !== null) {
      token = await enterIfFree(deps, contender, { put: { type: 'put', ...put, lease: lease.id }, permits, oldest });
    } else if (waitMs === undefined) {
      token = await queues.whenFirst(contender);
    } else {
      token = await whenFirstBy(deps, contender, permits, startedMs + waitMs);
    }
    if (token === null) {
      throw refusal();
    }
    lease.signal.throwIfAborted();
    const proof = { key: put.key, field: 'createRevision', is: '=', operand: token } as const;
    void abortOnDeletion(deps, lease, { key: proof.key, createRevision: token });
    return { held: heldLock(lease, { token, signal, proof }), lease };
  } catch (error) {
    await lease.end();
    throw error;
  }
}

/** Returns the request that reads the oldest `permits` contenders, which are the only possible holders. */
function oldestOf(prefix: string, permits: number): RangeRequest {
  return { type: 'range', ...prefixRange(prefix), sortBy: 'createRevision', limit: permits, isKeysOnly: true };
}

function contendersIn({ keyValues }: RangeResponse): (readonly [key: string, token: number])[] {
  return keyValues.map(itemOf).map((item) => [item.key, item.createRevision] as const);
}

/** True if a new contender with this key would be a holder. */
function hasRoom(oldest: RangeResponse, prefix: string, key: string): boolean {
  const newContender = [key, 0] as const;
  const holders = new Map(holdersOf(prefix, [...contendersIn(oldest), newContender]));
  return holders.has(key);
}

/** The timeout for the writes with which a caller with `waitMs: 0` tries to take the lock. */
const ENTER_TIMEOUT_MS = 10_000;

/**
 * Takes the lock without queueing. The contender's key is created only if the contender then holds the lock, so a
 * refused caller never blocks another caller. The write succeeds unless another contender has entered since `oldest`
 * was read. Resolves with the token, or with `null` if the lock is taken.
 */
async function enterIfFree(
  { access, clock, timers }: LockDeps,
  { prefix, key, signal }: Contender,
  { put, permits, oldest }: { readonly put: PutRequest; readonly permits: number; readonly oldest: RangeResponse },
): Promise<number | null> {
  const deadline = new Deadline(clock, { signal }, ENTER_TIMEOUT_MS);
  let seen = oldest;
  while (hasRoom(seen, prefix, key)) {
    const compare = [{ ...prefixRange(prefix), field: 'createRevision', is: '<', operand: seen.revision + 1 }] as const;
    const request = { type: 'transaction', compare, success: [put], failure: [oldestOf(prefix, permits)] } as const;
    const response = await retry(deadline, fixedPause(timers, REQUEST_RETRY_MS), () =>
      access.propose(request, deadline.rest),
    );
    if (response.type === 'rejected') {
      throw rejectionError(response);
    }
    // Safe: a response has the type of its request.
    const { succeeded, revision, responses } = response as TransactionResponse;
    seen = responses[0] as RangeResponse;
    // If an earlier attempt succeeded but its response was lost, the retry fails its comparison and finds the
    // contender's own key.
    const token = succeeded ? revision : new Map(contendersIn(seen)).get(key);
    if (token !== undefined) {
      return token;
    }
  }
  return null;
}

/** Resolves with the token, or with `null` at the time `endMs`. A free lock is acquired even if that time has passed. */
async function whenFirstBy(
  { access, queues, clock, timers }: LockDeps,
  contender: Contender,
  permits: number,
  endMs: number,
): Promise<number | null> {
  const { prefix, key, signal } = contender;
  const oldest = await access.range(oldestOf(prefix, permits), { signal });
  const token = new Map(holdersOf(prefix, contendersIn(oldest))).get(key) ?? null;
  if (token !== null || clock.nowMs() >= endMs) {
    return token;
  }
  const timeout = new AbortController();
  const timer = timers.setTimer(endMs - clock.nowMs(), () => timeout.abort());
  try {
    return await queues.whenFirst({ ...contender, signal: AbortSignal.any([signal, timeout.signal]) });
  } catch (error) {
    if (timeout.signal.aborted && !signal.aborted) {
      return null;
    }
    throw error;
  } finally {
    timer.cancel();
  }
}

function heldLock(lease: Lease, { signal, ...rest }: HeldLock): HeldLock {
  return {
    ...rest,
    get signal() {
      lease.checkTime();
      return signal;
    },
  };
}

export interface HeldKeyDeps extends Pick<Ports, 'clock' | 'timers'> {
  readonly access: Pick<KeysAccess, 'readMonotonic' | 'watch'>;
}

export interface HeldKey {
  readonly key: Uint8Array;
  /** If set, a key that was deleted and created again also counts as deleted. */
  readonly createRevision?: number;
}

/**
 * Watches a key that is attached to a lease. The key can disappear while the lease is alive: someone may delete the
 * key, or attach it to another lease that then expires. Aborts the lease with `LEASE_ENDED` when the key is deleted, or
 * with the error that prevents watching it.
 */
export async function abortOnDeletion(
  { access, clock, timers }: HeldKeyDeps,
  lease: Lease,
  held: HeldKey,
): Promise<void> {
  const { key, createRevision } = held;
  const { signal } = lease;
  const watch = async (): Promise<void> => {
    for (;;) {
      const seen = await readCurrent(access, { type: 'range', key, isKeysOnly: true }, { signal });
      if (seen === null) {
        return;
      }
      const [current] = seen.keyValues;
      const isRecreated = createRevision !== undefined && current?.createRevision !== createRevision;
      if (current === undefined || isRecreated) {
        throw new CoordinationError('LEASE_ENDED', `the key ${JSON.stringify(String(Buffer.from(key)))} was deleted`);
      }
      await nextChange(access, { key, only: 'delete', fromRevision: seen.revision + 1 }, { signal });
    }
  };
  // Retry after transient errors. A client that is at its limit of watches gets `BUSY` each time, so its retries amount
  // to polling the key. Also retry after a rejected credential, which may be replaced. If the credential is not
  // replaced, the renewals fail as well and the lease expires.
  const policy = fixedPause(timers, RESTART_MS, transientOr('UNAUTHENTICATED'));
  try {
    await retry(new Deadline(clock, { signal }, Number.POSITIVE_INFINITY), policy, watch);
  } catch (error) {
    lease.abort(error);
  }
}
