/** Creates the tenants, places orders with them, and keeps an independent record of the acknowledged ones. */
import { setTimeout } from 'node:timers/promises';
import { ConsensusError } from 'zlayer-consensus';
import type { GroupClient } from 'zlayer-groups';
import type { Kinds } from './shop.ts';

/** Every call may wake a group, which costs an election. Thousands at once would starve five hosts on one machine. */
const CONCURRENT_CALLS = 24;
const CUSTOMERS = 4;
const CUSTOMER_PAUSE_MS = 100;

export class Tenants {
  readonly count: number;
  createdCount = 0;
  orderCount = 0;
  failedCount = 0;
  readonly #client: GroupClient<Kinds>;
  /** For each tenant, the orders that were acknowledged, and those that were sent. */
  readonly #acknowledged: number[];
  readonly #sent: number[];

  constructor(client: GroupClient<Kinds>, count: number) {
    this.#client = client;
    this.count = count;
    this.#acknowledged = Array(count).fill(0);
    this.#sent = Array(count).fill(0);
  }

  /** Creates each tenant with its first order. */
  async create(signal: AbortSignal): Promise<void> {
    await this.#forEach(signal, async (tenant) => {
      while (!(await this.#order(tenant))) await setTimeout(CUSTOMER_PAUSE_MS, undefined, { signal });
      this.createdCount += 1;
    });
  }

  /** Places orders until the signal aborts. A few tenants get most of them. */
  async serveCustomers(signal: AbortSignal): Promise<void> {
    const customer = async (): Promise<void> => {
      while (!signal.aborted) {
        await this.#order(Math.floor(Math.max(1, this.createdCount) ** (Math.random() ** 2)) - 1);
        await setTimeout(CUSTOMER_PAUSE_MS);
      }
    };
    await Promise.all(Array.from({ length: CUSTOMERS }, customer));
  }

  /** Reads every tenant linearizably, and describes those that have lost or repeated an order. */
  async audit(signal: AbortSignal): Promise<string[]> {
    const wrong: string[] = [];
    await this.#forEach(signal, async (tenant) => {
      const least = this.#acknowledged[tenant] ?? 0;
      if (least === 0) return;
      const found = await this.#client.group('shop', keyOf(tenant)).query(null, { signal, timeoutMs: 60_000 });
      const most = this.#sent[tenant] ?? 0;
      if (found < least || found > most) wrong.push(`${keyOf(tenant)} has ${found} orders, not ${least} to ${most}`);
    });
    return wrong;
  }

  /** Returns false if the order has failed, or its outcome is unknown. */
  async #order(tenant: number): Promise<boolean> {
    this.#sent[tenant] = (this.#sent[tenant] ?? 0) + 1;
    try {
      await this.#client.group('shop', keyOf(tenant)).propose(`order of ${new Date().toISOString()}`);
    } catch (error) {
      if (!ConsensusError.is(error)) throw error;
      this.failedCount += 1;
      return false;
    }
    this.#acknowledged[tenant] = (this.#acknowledged[tenant] ?? 0) + 1;
    this.orderCount += 1;
    return true;
  }

  async #forEach(signal: AbortSignal, visit: (tenant: number) => Promise<void>): Promise<void> {
    const tenants = this.#sent.keys();
    const worker = async (): Promise<void> => {
      for (const tenant of tenants) {
        signal.throwIfAborted();
        await visit(tenant);
      }
    };
    await Promise.all(Array.from({ length: CONCURRENT_CALLS }, worker));
  }
}

function keyOf(tenant: number): string {
  return `tenant-${tenant + 1}`;
}
