/** Renews the leases that are held on this node, those that wait together at once. */
import type { CallOptions } from 'zlayer-consensus';
import type { Ports } from '../system/system-ports.ts';
import type { LeaseClock, LeaseNode } from './lease-clock.ts';

export interface RenewalsParts extends Pick<Ports, 'timers'> {
  readonly node: Pick<LeaseNode, 'propose'>;
  readonly leaseClock: Pick<LeaseClock, 'renew'>;
}

/** From the end of one round to the next, however many leases there are. */
const PAUSE_MS = 50;
const LEASES_PER_ROUND_MAX = 1000;

export class Renewals {
  readonly #parts: RenewalsParts;
  readonly #waiting: { readonly lease: bigint; readonly timeoutMs: number; readonly settle: Settle }[] = [];
  #isBusy = false;

  constructor(parts: RenewalsParts) {
    this.#parts = parts;
  }

  /** Resolves with whether the lease was still there. Rejects when nobody could tell within about this time. */
  renew(lease: bigint, timeoutMs: number): Promise<boolean> {
    return new Promise((resolve, reject) => {
      this.#waiting.push({ lease, timeoutMs, settle: { resolve, reject } });
      void this.#run();
    });
  }

  async #run(): Promise<void> {
    if (this.#isBusy || this.#waiting.length === 0) {
      return;
    }
    this.#isBusy = true;
    const round = this.#waiting.splice(0, LEASES_PER_ROUND_MAX);
    const leases = round.map(({ lease }) => lease);
    try {
      const renewed = new Set(
        await this.#ask(leases, { timeoutMs: Math.min(...round.map(({ timeoutMs }) => timeoutMs)) }),
      );
      for (const { lease, settle } of round) {
        settle.resolve(renewed.has(lease));
      }
    } catch (error) {
      for (const { settle } of round) {
        settle.reject(error);
      }
    }
    this.#parts.timers.setTimer(PAUSE_MS, () => {
      this.#isBusy = false;
      void this.#run();
    });
  }

  /** Only when the leader changes meanwhile does it take an entry, for all of them. */
  async #ask(leases: readonly bigint[], options: CallOptions): Promise<readonly bigint[]> {
    const { node, leaseClock } = this.#parts;
    const renewed = await leaseClock.renew(leases, options);
    if (renewed !== null) {
      return renewed;
    }
    const response = await node.propose({ type: 'renew', leases }, options);
    return response.type === 'renew' ? response.renewed : [];
  }
}

interface Settle {
  readonly resolve: (isRenewed: boolean) => void;
  readonly reject: (error: unknown) => void;
}
