/**
 * A fair distributed lock, following etcd's recipe. Each contender creates a key with a lease and waits until all older
 * keys of the lock are deleted, so a release wakes exactly one contender.
 */
import type { CallOptions } from 'zlayer-consensus';
import { Deadline, fixedPause, type OptionRules, retry, SIGNAL } from 'zlayer-consensus/toolkit';
import type { Comparison, GrantRequest } from '../core/requests.ts';
import { CoordinationError } from '../errors.ts';
import type { Lease } from '../lease/lease.ts';
import { RESTART_MS, transientOr } from '../retry-policy.ts';
import type { Ports } from '../system/system-ports.ts';
import type { KeysAccess } from './access.ts';
import { bytesOf } from './check-arguments.ts';
import { INTERNAL_PREFIX } from './items.ts';
import type { LockQueues } from './lock-queue.ts';
import { nextChange, readCurrent } from './observe.ts';

/** Options of `Keys.register`, shared by locks and elections. */
export interface LockOptions {
  /** Cancels the wait for the lock. Once the lock is held, it aborts `held.signal`. */
  readonly signal?: AbortSignal;
  /** The TTL of the lease in milliseconds, which is how long a crashed holder blocks others. Default 10,000. */
  readonly ttlMs?: number;
}

/** Options of `Keys.lock`, `Keys.leaderTask` and `Election.campaign`. */
export interface HeldLockOptions extends LockOptions {
  /** A value for observers of the election, such as the holder's address. Default: the empty string. */
  readonly value?: string;
}

/** The store checks the TTL. */
export const LOCK_OPTIONS: OptionRules<LockOptions> = { signal: SIGNAL, ttlMs: true };
export const HELD_LOCK_OPTIONS: OptionRules<HeldLockOptions> = { ...LOCK_OPTIONS, value: true };

/** A lock that this process holds. */
export interface HeldLock {
  /**
   * The fencing token, which is greater than that of every earlier holder. External systems should reject a token lower
   * than the highest one they have seen. Nothing else stops a holder that was paused and does not know yet that it lost
   * the lock.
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
  /** Applies the write only if this lock is still held. Otherwise the call fails with `LEASE_ENDED`. */
  readonly lock?: HeldLock | undefined;
}

/** Returns the prefix of a lock's contender keys. It overlaps neither other locks nor application keys. */
export function contenderPrefix(name: string): string {
  if (typeof name === 'string' && name !== '' && !name.includes('\0')) {
    return `${INTERNAL_PREFIX}lock${INTERNAL_PREFIX}${name}${INTERNAL_PREFIX}`;
  }
  throw new CoordinationError('MALFORMED', 'a lock name must be a non-empty string without zero bytes');
}

export interface LockDeps extends Pick<Ports, 'random'>, HeldKeyDeps {
  readonly queues: Pick<LockQueues, 'whenFirst'>;
  grant(options: CallOptions & { readonly ttlMs?: number }, put: NonNullable<GrantRequest['put']>): Promise<Lease>;
}

/** The caller must end the lease to release the lock. */
export interface AcquiredLock {
  readonly held: HeldLock;
  readonly lease: Lease;
}

/** Resolves when the lock is held. */
export async function acquireLock(deps: LockDeps, name: string, given: HeldLockOptions): Promise<AcquiredLock> {
  const { queues, random, grant } = deps;
  const { value = '', ...options } = given;
  const prefix = contenderPrefix(name);
  const key = `${prefix}${random.uniqueId()}`;
  const lease = await grant(options, { key: Buffer.from(key), value: bytesOf('value', value) });
  try {
    const signal = options.signal === undefined ? lease.signal : AbortSignal.any([lease.signal, options.signal]);
    const token = await queues.whenFirst({ prefix, key, signal });
    lease.signal.throwIfAborted();
    const proof = { key: Buffer.from(key), field: 'createRevision', is: '=', operand: token } as const;
    void abortOnDeletion(deps, lease, { key: proof.key, createRevision: token });
    return { held: heldLock(lease, { token, signal, proof }), lease };
  } catch (error) {
    await lease.end();
    throw error;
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
 * Watches a key that can be lost while its lease is alive: it can be deleted, or overwritten with another lease that
 * then expires. Aborts the lease with `LEASE_ENDED` when the key is deleted, or with the error that prevents watching
 * it.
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
      if (current === undefined || current.createRevision !== (createRevision ?? current.createRevision)) {
        throw new CoordinationError('LEASE_ENDED', `the key ${JSON.stringify(String(Buffer.from(key)))} was deleted`);
      }
      await nextChange(access, { key, only: 'delete', fromRevision: seen.revision + 1 }, { signal });
    }
  };
  // Through these retries, a client with too many watches polls the key. A rejected credential may be replaced; if it
  // is not, the renewals fail as well and the lease expires.
  const policy = fixedPause(timers, RESTART_MS, transientOr('UNAUTHENTICATED'));
  try {
    await retry(new Deadline(clock, { signal }, Number.POSITIVE_INFINITY), policy, watch);
  } catch (error) {
    lease.abort(error);
  }
}
