/** The holder's side of a lease: it is renewed in the background, and the holder gives it up before it can expire. */

import { type CallOptions, ConsensusError, type TimerHandle } from 'zlayer-consensus';
import { checkRequest } from '../core/check-request.ts';
import type { GrantRequest, Response } from '../core/requests.ts';
import { CoordinationError } from '../errors.ts';
import type { Ports } from '../system/system-ports.ts';
import { insist, isIndeterminate } from './insist.ts';
import type { LeaseNode } from './lease-clock.ts';
import type { Renewals } from './renewals.ts';

export interface LeaseDeps extends Pick<Ports, 'clock' | 'timers'> {
  readonly node: Pick<LeaseNode, 'propose'>;
  readonly renewals: Renewals;
}

/** The holder gives up this fraction of the TTL early, because clocks run at different rates and timers fire late. */
const TTL_SAFETY_MARGIN = 0.1;

const BUSY_PAUSE_MS = 100;

export interface GrantDeps extends LeaseDeps, Pick<Ports, 'random'> {}

/** Its holder renews it three times in that time, with an answer of the leader each. */
const TTL_MS_MIN = 1000;

/** @throws CoordinationError, or what `propose` throws */
export async function grantLease(
  deps: GrantDeps,
  terms: Pick<GrantRequest, 'ttlMs' | 'put'>,
  options: CallOptions,
): Promise<Lease> {
  const { clock, random, node } = deps;
  const { ttlMs } = terms;
  const id = BigInt(1 + Math.floor(random.next() * Number.MAX_SAFE_INTEGER));
  const request: GrantRequest = { type: 'grant', lease: id, ...terms };
  checkRequest(request);
  if (ttlMs < TTL_MS_MIN) {
    const message = `a lease of ${ttlMs} ms is too short to be renewed in time; 'ttlMs' must be at least ${TTL_MS_MIN}`;
    throw new CoordinationError('MALFORMED', message);
  }
  const requestedAtMs = clock.nowMs();
  const isOfUse = (): boolean => options.signal?.aborted !== true && clock.nowMs() - requestedAtMs < ttlMs;
  let mayExist = false;
  const ask = async (): Promise<Response> => {
    try {
      return await node.propose(request, options);
    } catch (error) {
      mayExist ||= isIndeterminate(error);
      throw error;
    }
  };
  try {
    const response = await insist(isOfUse, ask);
    // It exists when an attempt before came through.
    if (response.type === 'rejected' && !(mayExist && response.code === 'LEASE_EXISTS')) {
      throw new CoordinationError(response.code, response.message);
    }
  } catch (error) {
    // Nobody holds it: others should not wait until its time is over.
    if (mayExist) {
      void new Lease(id, { ttlMs, requestedAtMs }, deps).end();
    }
    throw error;
  }
  return new Lease(id, { ttlMs, requestedAtMs }, deps);
}

/** A lease that this process holds and renews. Returned by `Keys.lease`. */
export class Lease {
  readonly id: bigint;
  readonly ttlMs: number;
  readonly #deps: LeaseDeps;
  readonly #abort = new AbortController();
  #expiresAtMs = 0;
  #end: TimerHandle | null = null;
  #renewal: TimerHandle | null = null;
  /** The error of the last renewal, reported as the cause if the lease is lost. */
  #failure: unknown;

  /** @internal Use `Keys.lease`. `requestedAtMs` is the monotonic time at which the grant was first requested. */
  constructor(
    id: bigint,
    { ttlMs, requestedAtMs }: { readonly ttlMs: number; readonly requestedAtMs: number },
    deps: LeaseDeps,
  ) {
    this.id = id;
    this.ttlMs = ttlMs;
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
    this.#end?.cancel();
    this.#renewal?.cancel();
    this.#abort.abort(reason);
  }

  /** Ends it, and deletes its keys. If nobody can be told, the time of the lease will run out. */
  async end(): Promise<void> {
    this.#finish('its holder ended it');
    const revoke = () => this.#deps.node.propose({ type: 'revoke', lease: this.id }, { timeoutMs: this.ttlMs });
    const isOfUse = (): boolean => this.#leftMs > 0;
    const isBusy = (error: unknown): boolean => ConsensusError.is(error) && error.code === 'BUSY';
    // A moment of overload must not keep all who wait for a lock waiting for its TTL.
    while ((await insist(isOfUse, revoke).then(() => false, isBusy)) && isOfUse()) {
      await new Promise<void>((resolve) => this.#deps.timers.setTimer(BUSY_PAUSE_MS, resolve));
    }
  }

  /** The leader restarted the TTL after `requestedAtMs`, so a deadline counted from `requestedAtMs` is conservative. */
  #extend(requestedAtMs: number): void {
    this.#expiresAtMs = requestedAtMs + this.ttlMs * (1 - TTL_SAFETY_MARGIN);
    this.#failure = undefined;
    this.#end?.cancel();
    this.#waitForEnd();
    this.#renewIn(this.ttlMs / 3);
  }

  get #leftMs(): number {
    return this.#expiresAtMs - this.#deps.clock.nowMs();
  }

  #waitForEnd(): void {
    this.#end = this.#deps.timers.setTimer(this.#leftMs, () => {
      // A timer may fire a little early.
      if (!this.signal.aborted) {
        this.#waitForEnd();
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
      const options = cause === undefined ? undefined : { cause };
      this.abort(new CoordinationError('LEASE_ENDED', `lease ${this.id} has ended: ${reason}`, options));
    }
  }
}

/** Asks for a lease until it is certain that there is one, or that it would be of no use any more. */
