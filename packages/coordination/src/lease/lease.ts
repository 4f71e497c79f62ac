/** A lease as its holder has it: renewed until it is ended, and known to be over before others can see its end. */
import { ConsensusError, type TimerHandle } from 'zlayer-consensus';
import { CoordinationError } from '../errors.ts';
import type { Ports } from '../system/system-ports.ts';
import { insist } from './insist.ts';
import type { LeaseNode } from './lease-clock.ts';
import type { Renewals } from './renewals.ts';

export interface LeaseParts extends Pick<Ports, 'clock' | 'timers'> {
  readonly node: Pick<LeaseNode, 'propose'>;
  readonly renewals: Renewals;
}

/** By so much of the TTL the holder gives up earlier: no two clocks run at the same speed, and timers fire late. */
const SAFETY = 0.1;

const BUSY_PAUSE_MS = 100;

export class Lease {
  readonly id: bigint;
  readonly ttlMs: number;
  readonly #parts: LeaseParts;
  readonly #abort = new AbortController();
  #endsMs = 0;
  #end: TimerHandle | null = null;
  #renewal: TimerHandle | null = null;
  /** Why the last renewal failed. */
  #failure: unknown;

  /** `askedMs`: when it was asked for, by this node's monotonic clock. */
  constructor(id: bigint, { ttlMs, askedMs }: { readonly ttlMs: number; readonly askedMs: number }, parts: LeaseParts) {
    this.id = id;
    this.ttlMs = ttlMs;
    this.#parts = parts;
    this.#extend(askedMs);
  }

  /**
   * Aborted when the lease was ended or could not be renewed in time, by this node's monotonic clock and before its keys
   * can be deleted. A process that stood still learns it late, but at the latest when it asks for the signal.
   */
  get signal(): AbortSignal {
    this.checkTime();
    return this.#abort.signal;
  }

  /** Aborts the signal if it is time. */
  checkTime(): void {
    if (this.#leftMs <= 0) {
      this.#finish('it could not be renewed in time', this.#failure);
    }
  }

  /** @internal Stops renewing it, and aborts the signal with this reason. */
  abort(reason: unknown): void {
    this.#end?.cancel();
    this.#renewal?.cancel();
    this.#abort.abort(reason);
  }

  /** Ends it, and deletes its keys. If nobody can be told, the time of the lease will run out. */
  async end(): Promise<void> {
    this.#finish('its holder has ended it');
    const revoke = () => this.#parts.node.propose({ type: 'revoke', lease: this.id }, { timeoutMs: this.ttlMs });
    const isOfUse = (): boolean => this.#leftMs > 0;
    const isBusy = (error: unknown): boolean => ConsensusError.is(error) && error.code === 'BUSY';
    // A moment of overload must not keep all who wait for a lock waiting for its TTL.
    while ((await insist(isOfUse, revoke).then(() => false, isBusy)) && isOfUse()) {
      await new Promise<void>((resolve) => this.#parts.timers.setTimer(BUSY_PAUSE_MS, resolve));
    }
  }

  /** It was there after `askedMs`, so whoever counts its time has begun later. */
  #extend(askedMs: number): void {
    this.#endsMs = askedMs + this.ttlMs * (1 - SAFETY);
    this.#failure = undefined;
    this.#end?.cancel();
    this.#waitForEnd();
    this.#renewIn(this.ttlMs / 3);
  }

  get #leftMs(): number {
    return this.#endsMs - this.#parts.clock.nowMs();
  }

  #waitForEnd(): void {
    this.#end = this.#parts.timers.setTimer(this.#leftMs, () => {
      // A timer may fire a little early.
      if (!this.signal.aborted) {
        this.#waitForEnd();
      }
    });
  }

  #renewIn(delayMs: number): void {
    this.#renewal = this.#parts.timers.setTimer(delayMs, () => void this.#renew());
  }

  async #renew(): Promise<void> {
    // After the process stood still, others would wait even longer for what is over here.
    if (this.signal.aborted) {
      return;
    }
    const askedMs = this.#parts.clock.nowMs();
    // Nobody answers: asked again until the time is over.
    const isRenewed = await this.#parts.renewals.renew(this.id, this.ttlMs / 3).catch((error: unknown) => {
      this.#failure = error;
      return null;
    });
    if (this.signal.aborted) {
      return;
    }
    if (isRenewed === null) {
      this.#renewIn(this.ttlMs / 20);
    } else if (isRenewed) {
      this.#extend(askedMs);
    } else {
      this.#finish('somebody has ended it');
    }
  }

  #finish(reason: string, cause?: unknown): void {
    if (!this.#abort.signal.aborted) {
      const options = cause === undefined ? undefined : { cause };
      this.abort(new CoordinationError('LEASE_ENDED', `lease ${this.id} is over: ${reason}`, options));
    }
  }
}
