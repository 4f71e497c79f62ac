/** Fault injection for nodes that a test builds itself, with any stores, state machine and timers. */

import { MemHub } from 'zlayer-consensus/network/memory';
import type { Random, Timers } from 'zlayer-consensus/ports';
import { checkOptions } from 'zlayer-consensus/toolkit';
import { FaultRouter, type MessageFilter, type PacketDelay } from './fault-router.ts';

/** Options of {@link FaultHub}. */
export interface FaultHubOptions {
  /** The timers for delayed packets. Required for `delay`. */
  readonly timers?: Timers;
  /** The source of random faults. Required for `delay`, `drop` and `duplicate`. */
  readonly random?: Random;
  /** The queue limit for one hanging or delayed peer, in bytes. Default 16 MiB. */
  readonly maxQueueBytes?: number;
}

const DEFAULT_MAX_QUEUE_BYTES = 16 * 1024 * 1024;

/**
 * A `MemHub` that can also hold, delay, drop, duplicate and filter packets. With a seeded `random` and simulated
 * `timers`, every fault is reproducible. `heal()` ends all faults, and `heal(addr)` ends the `isolate`, `cut` and
 * `hang` faults of one address.
 *
 * @example
 * ```ts
 * const hub = new FaultHub();
 * const network = hub.network('n1:1');
 * hub.hang('n1:1');
 * hub.heal();
 * ```
 */
export class FaultHub extends MemHub {
  /** @hidden */
  protected override readonly router: FaultRouter;

  /** @throws TypeError if an option is unknown */
  constructor(options: FaultHubOptions = {}) {
    super();
    checkOptions('FaultHub', options, { timers: true, random: true, maxQueueBytes: true });
    this.router = new FaultRouter({
      timers: options.timers ?? null,
      random: options.random ?? null,
      maxQueueBytes: options.maxQueueBytes ?? DEFAULT_MAX_QUEUE_BYTES,
    });
  }

  /** Makes an address accept packets but never respond, like a stopped process. `heal` delivers the queued packets. */
  hang(addr: string): void {
    this.router.hang(addr);
  }

  /**
   * Delays all packets. `null` ends the delay.
   * @throws TypeError if the hub has no `timers` or no `random`
   */
  delay(delay: PacketDelay | null): void {
    this.router.delay(delay);
  }

  /**
   * Drops packets silently.
   * @param rate The probability, from 0 to 1.
   * @throws TypeError if the hub has no `random`
   */
  drop(rate: number): void {
    this.router.drop(rate);
  }

  /**
   * Delivers messages twice.
   * @param rate The probability, from 0 to 1.
   * @throws TypeError if the hub has no `random`
   */
  duplicate(rate: number): void {
    this.router.duplicate(rate);
  }

  /** Passes every Raft message and reply to `filter`; `null` removes it. Requests and snapshots are not filtered. */
  filter(filter: MessageFilter | null): void {
    this.router.setFilter(filter);
  }
}
