/** The holder's side of a lease: it is renewed in the background, and the holder gives it up before it can expire. */
import { type CallOptions, ConsensusError } from 'zlayer-consensus';
import type { TimerHandle } from 'zlayer-consensus/ports';
import { Deadline, fixedPause, retry } from 'zlayer-consensus/toolkit';
import { checkRequest, checkTtl } from '../core/check-request.ts';
import type { GrantRequest, Response } from '../core/requests.ts';
import { CoordinationError, rejectionError } from '../errors.ts';
import { REQUEST_RETRY_MS } from '../retry-policy.ts';
import type { Ports } from '../system/system-ports.ts';
import type { LeaseNode } from './lease-clock.ts';
import type { Renewals } from './renewals.ts';

export interface LeaseDeps extends Pick<Ports, 'clock' | 'timers'> {
  readonly node: Pick<LeaseNode, 'propose'>;
  readonly renewals: Renewals;
}

/**
 * The holder treats its lease as lost when this fraction of the TTL is still left, because clocks run at different
 * rates and timers fire late.
 */
const TTL_SAFETY_MARGIN = 0.1;

/**
 * How long `end` waits for the revocation. It normally commits within milliseconds, but without a quorum it would take the
 * whole TTL, and aborted calls and shutdown must not wait for that.
 */
const RELEASE_WAIT_MS = 2000;

/** The default time limit of a grant, unless the TTL is shorter. */
const GRANT_TIMEOUT_MS = 10_000;

export interface GrantDeps extends LeaseDeps, Pick<Ports, 'random'> {}

/** The shortest TTL. A holder renews three times per TTL, and each renewal needs a response from the leader. */
const TTL_MS_MIN = 1000;

export function newLeaseId(random: Ports['random']): bigint {
  return BigInt(1 + Math.floor(random.next() * Number.MAX_SAFE_INTEGER));
}

/**
 * Grants a lease, retrying after transient errors. The grant is idempotent because the caller chooses the lease ID.
 * @throws CoordinationError if `ttlMs` or `put` is invalid; otherwise the error of the last attempt, or the signal's
 *   reason
 */
export async function grantLease(
  deps: GrantDeps,
  terms: Pick<GrantRequest, 'ttlMs' | 'put'>,
  options: CallOptions,
): Promise<Lease> {
  const { clock, timers, random, node } = deps;
  const { ttlMs } = terms;
  const id = newLeaseId(random);
  const request: GrantRequest = { type: 'grant', lease: id, ...terms };
  checkTtl(ttlMs);
  checkRequest(request);
  if (ttlMs < TTL_MS_MIN) {
    const message = `a lease of ${ttlMs} ms is too short to be renewed in time; 'ttlMs' must be at least ${TTL_MS_MIN}`;
    throw new CoordinationError('MALFORMED', message);
  }
  const deadline = new Deadline(clock, options, Math.min(ttlMs, GRANT_TIMEOUT_MS));
  let requestedAtMs = deadline.startedMs;
  // True once an attempt may have been applied. The TTL must then be counted from that attempt.
  let mayExist = false;
  const attempt = (): Promise<Response> => {
    if (!mayExist) {
      requestedAtMs = clock.nowMs();
    }
    return node.propose(request, deadline.rest).catch((error: unknown) => {
      if (ConsensusError.is(error) && error.code === 'INDETERMINATE') {
        mayExist = true;
      }
      throw error;
    });
  };
  let revision: number | null = null;
  try {
    const response = await retry(deadline, fixedPause(timers, REQUEST_RETRY_MS), attempt);
    if (response.type === 'rejected') {
      const isGrantedByEarlierAttempt = mayExist && response.code === 'LEASE_EXISTS';
      if (!isGrantedByEarlierAttempt) {
        throw rejectionError(response);
      }
    }
    revision = response.type === 'done' ? response.revision : null;
  } catch (error) {
    // The failed grant may have been applied. Revoke the lease, so that callers who wait for the same lock are not
    // blocked until it expires.
    if (mayExist) {
      void new Lease(id, { ttlMs, requestedAtMs }, deps).end();
    }
    throw error;
  }
  return new Lease(id, { ttlMs, requestedAtMs, revision }, deps);
}

/** A lease that this process holds and renews. Returned by `Keys.lease`. */
export class Lease {
  readonly id: bigint;
  readonly ttlMs: number;
  /** @internal The revision of the store after the grant; `null` if its response was lost. */
  readonly revision: number | null;
  readonly #deps: LeaseDeps;
  readonly #abort = new AbortController();
  #expiresAtMs = 0;
  #expiry: TimerHandle | null = null;
  #renewal: TimerHandle | null = null;
  /** The error of the last renewal, reported as the cause if the lease is lost. */
  #failure: unknown;
  #revocation: Promise<void> | null = null;

  /** @internal Use `Keys.lease`. `requestedAtMs` is the monotonic time at which the grant was first requested. */
  constructor(
    id: bigint,
    {
      ttlMs,
      requestedAtMs,
      revision = null,
    }: { readonly ttlMs: number; readonly requestedAtMs: number; readonly revision?: number | null },
    deps: LeaseDeps,
  ) {
    this.id = id;
    this.ttlMs = ttlMs;
    this.revision = revision;
    this.#deps = deps;
    this.#extend(requestedAtMs);
  }

  /**
   * Aborts when the lease is ended or could not be renewed in time, before its keys can expire. Reading this property
   * checks the monotonic clock, so a process that was paused sees the abort even before its timers run.
   */
  get signal(): AbortSignal {
    this.checkTime();
    return this.#abort.signal;
  }

  /** Aborts the signal if the local deadline has passed. */
  checkTime(): void {
    if (this.#leftMs <= 0) {
      this.#finish('it could not be renewed in time', this.#failure);
    }
  }

  /** @internal Stops the renewals and aborts the signal with `reason`. */
  abort(reason: unknown): void {
    this.#expiry?.cancel();
    this.#renewal?.cancel();
    this.#abort.abort(reason);
  }

  /** @internal Settles when the revocation has succeeded or was given up; `null` before `end` is called. */
  get revocation(): Promise<void> | null {
    return this.#revocation;
  }

  /**
   * Aborts the signal and revokes the lease, which deletes its keys. Never rejects.
   * @returns Resolves when the lease is revoked, or after 2 seconds if the cluster is unavailable. The revocation is then
   *   retried in the background until the lease expires or the node or client shuts down.
   */
  async end(): Promise<void> {
    this.#finish('its holder ended it');
    this.#revocation ??= this.#revoke();
    const timeout = Promise.withResolvers<void>();
    const timer = this.#deps.timers.setTimer(RELEASE_WAIT_MS, timeout.resolve);
    await Promise.race([this.#revocation, timeout.promise]);
    timer.cancel();
  }

  async #revoke(): Promise<void> {
    const { node, clock, timers } = this.#deps;
    // A lease that is already past its local deadline gets one attempt.
    const deadline = new Deadline(clock, {}, this.#leftMs);
    try {
      await retry(deadline, fixedPause(timers, REQUEST_RETRY_MS), () =>
        node.propose({ type: 'revoke', lease: this.id }, { timeoutMs: this.ttlMs }),
      );
    } catch {
      // The leader revokes the lease when it expires.
    }
  }

  /**
   * Sets the local deadline after a grant or renewal, and schedules the next renewal. The deadline is counted from the
   * time of the request, which is safe because the leader restarted the TTL later than that.
   */
  #extend(requestedAtMs: number): void {
    this.#expiresAtMs = requestedAtMs + this.ttlMs * (1 - TTL_SAFETY_MARGIN);
    this.#failure = undefined;
    this.#expiry?.cancel();
    this.#scheduleExpiry();
    // Renew when a third of the TTL has passed since the request was sent. Counting from the response instead could
    // miss the deadline if the response was slow.
    const renewAtMs = requestedAtMs + this.ttlMs / 3;
    this.#renewIn(Math.max(0, renewAtMs - this.#deps.clock.nowMs()));
  }

  get #leftMs(): number {
    return this.#expiresAtMs - this.#deps.clock.nowMs();
  }

  #scheduleExpiry(): void {
    this.#expiry = this.#deps.timers.setTimer(this.#leftMs, () => {
      // A timer may fire a little early.
      if (!this.signal.aborted) {
        this.#scheduleExpiry();
      }
    });
  }

  #renewIn(delayMs: number): void {
    this.#renewal = this.#deps.timers.setTimer(delayMs, () => void this.#renew());
  }

  async #renew(): Promise<void> {
    // After a long pause the lease is lost locally. Renewing it would only make other processes wait longer.
    if (this.signal.aborted) {
      return;
    }
    const requestedAtMs = this.#deps.clock.nowMs();
    // A failed renewal is retried until the local deadline.
    const isRenewed = await this.#deps.renewals.renew(this.id, this.ttlMs / 3).catch((error: unknown) => {
      this.#failure = error;
      return null;
    });
    if (this.signal.aborted) {
      return;
    }
    if (isRenewed === null) {
      this.#renewIn(this.ttlMs / 20);
    } else if (isRenewed) {
      this.#extend(requestedAtMs);
    } else {
      this.#finish('it was revoked or has expired');
    }
  }

  #finish(reason: string, cause?: unknown): void {
    if (!this.#abort.signal.aborted) {
      this.abort(new CoordinationError('LEASE_ENDED', `lease ${this.id} has ended: ${reason}`, cause));
    }
  }
}
