/** Batches the lease renewals of one node or client, with one round in flight at a time. */
import { type CallOptions, ConsensusError } from 'zlayer-consensus';
import type { LeaseClock, LeaseNode } from './lease-clock.ts';

export interface RenewalsDeps {
  readonly node: Pick<LeaseNode, 'propose'>;
  readonly leaseClock: Pick<LeaseClock, 'renew'>;
}

const LEASES_PER_ROUND_MAX = 1000;

export class Renewals {
  readonly #deps: RenewalsDeps;
  readonly #waiting: Renewal[] = [];
  #isBusy = false;

  constructor(deps: RenewalsDeps) {
    this.#deps = deps;
  }

  /** Resolves with whether the lease still existed. Rejects if that is not confirmed within about `timeoutMs`. */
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
    await this.#settle(round);
    this.#isBusy = false;
    void this.#run();
  }

  async #settle(round: readonly Renewal[]): Promise<void> {
    const leases = round.map(({ lease }) => lease);
    try {
      const timeoutMs = Math.min(...round.map((each) => each.timeoutMs));
      const renewed = new Set(await this.#renewAll(leases, { timeoutMs }));
      for (const { lease, settle } of round) {
        settle.resolve(renewed.has(lease));
      }
    } catch (error) {
      // Access may be denied to a single lease. Retry each half separately, so that the other leases survive.
      const mayConcernOneLease = ConsensusError.is(error) && error.code === 'PERMISSION_DENIED';
      if (round.length > 1 && mayConcernOneLease) {
        const half = Math.ceil(round.length / 2);
        await Promise.all([this.#settle(round.slice(0, half)), this.#settle(round.slice(half))]);
        return;
      }
      for (const { settle } of round) {
        settle.reject(error);
      }
    }
  }

  /**
   * Renews the leases in the leader's memory. Falls back to a log entry if the leader requires one: after a leader
   * change, or if a lease's remaining time has been recorded in the log.
   */
  async #renewAll(leases: readonly bigint[], options: CallOptions): Promise<readonly bigint[]> {
    const { node, leaseClock } = this.#deps;
    const renewed = await leaseClock.renew(leases, options);
    if (renewed !== null) {
      return renewed;
    }
    const response = await node.propose({ type: 'renew', leases }, options);
    return response.type === 'renew' ? response.renewed : [];
  }
}

interface Renewal {
  readonly lease: bigint;
  readonly timeoutMs: number;
  readonly settle: Settle;
}

interface Settle {
  readonly resolve: (isRenewed: boolean) => void;
  readonly reject: (error: unknown) => void;
}
