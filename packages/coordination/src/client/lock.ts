/**
 * One after the other, in the order of their coming. As etcd's recipe has it, each contender has a key with a lease and
 * waits until all keys that were created before its own are gone; the end of one wakes one.
 */
import type { CallOptions } from 'zlayer-consensus';
import type { Comparison, GrantRequest } from '../core/requests.ts';
import { CoordinationError } from '../errors.ts';
import type { Lease } from '../lease/lease.ts';
import type { Ports } from '../system/system-ports.ts';
import { abortWhenGone, type HeldKeyParts } from './abort-when-gone.ts';
import { bytesOf, checkOptionNames, type Names } from './check-arguments.ts';
import { HIDDEN } from './items.ts';
import type { LockQueues } from './lock-queues.ts';

export interface LockOptions {
  /** Ends the wait for the lock; its holder is told through `held.signal`. */
  readonly signal?: AbortSignal;
  /** How long others wait when the holder is gone. As for leases. */
  readonly ttlMs?: number;
}

export interface HeldLockOptions extends LockOptions {
  /** What others see of the holder, as its address. Default: nothing. */
  readonly value?: string;
}

const OPTIONS: Names<HeldLockOptions> = { signal: true, ttlMs: true, value: true };

export interface HeldLock {
  /**
   * Greater than that of every holder before. Whoever the holder writes to should refuse one that is less than the greatest
   * it has seen: nothing else stops a holder that stood still and doesn't know yet that its lock is lost.
   */
  readonly token: number;
  /**
   * Aborted before anybody else can get the lock, by this node's clock; also when the caller's signal is. If the
   * lock's key is deleted or its lease is revoked, the signal aborts immediately afterwards.
   */
  readonly signal: AbortSignal;
  /** For `txn`: holds only as long as the lock does, whatever the holder believes. */
  readonly proof: Comparison;
}

export interface ChangeOptions extends CallOptions {
  /** Changes nothing unless this lock is still held: then the call fails with `LEASE_ENDED`. */
  readonly lock?: HeldLock | undefined;
}

/** What the keys of all who want a lock begin with: no other lock's do, nor those that an application sees. */
export function contenderPrefix(name: string): string {
  if (typeof name === 'string' && name !== '' && !name.includes('\0')) {
    return `${HIDDEN}lock${HIDDEN}${name}${HIDDEN}`;
  }
  throw new CoordinationError('MALFORMED', 'a lock needs a name: a text without zero bytes');
}

export interface LockParts extends Pick<Ports, 'random'>, HeldKeyParts {
  readonly queues: Pick<LockQueues, 'whenFirst'>;
  grant(options: CallOptions & { readonly ttlMs?: number }, put: NonNullable<GrantRequest['put']>): Promise<Lease>;
}

/** The lock is given back with the end of the lease, which is the caller's to make. */
export interface TakenLock {
  readonly held: HeldLock;
  readonly lease: Lease;
}

/** Resolves when the lock is held. */
export async function takeLock(parts: LockParts, name: string, given: HeldLockOptions): Promise<TakenLock> {
  checkOptionNames(given, OPTIONS);
  const { queues, random, grant } = parts;
  const { value = '', ...options } = given;
  const prefix = contenderPrefix(name);
  const key = `${prefix}${random.uniqueId()}`;
  const lease = await grant(options, { key: Buffer.from(key), value: bytesOf('value', value) });
  try {
    const signal = options.signal === undefined ? lease.signal : AbortSignal.any([lease.signal, options.signal]);
    const token = await queues.whenFirst({ prefix, key, signal });
    lease.signal.throwIfAborted();
    const proof = { key: Buffer.from(key), field: 'createRevision', is: '=', operand: token } as const;
    void abortWhenGone(parts, lease, { key: proof.key, createRevision: token });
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
