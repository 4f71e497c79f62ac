/** Gives one host a wrong wall clock: during the other faults, and again while the groups wake from a quiet period. */

import { ConsensusError } from '../../../packages/consensus/src/base/errors.ts';
import { QUIET_MS, WrongClock, type WrongClockDeps } from '../app/wrong-clock.ts';
import type { Order } from '../oracles/log-time.ts';
import { LivenessFailure } from '../run/healed-phase.ts';
import { ALARM_KEYS } from './group-calls.ts';
import { settle } from './healed-hosts.ts';
import type { HostCluster } from './host-cluster.ts';

export interface HostClockDeps extends Omit<WrongClockDeps, 'ids' | 'setError'> {
  readonly cluster: HostCluster;
}

/** A write may fail once after a host has crashed or started, because it was sent to that host. */
const WRITE_ATTEMPTS = 2;

export class HostClock {
  readonly #deps: HostClockDeps;
  readonly #clock: WrongClock;
  #isHealed = false;

  constructor(deps: HostClockDeps) {
    const { ids, hosts } = deps.cluster;
    this.#deps = deps;
    this.#clock = new WrongClock({ ...deps, ids, setError: (id, errorMs) => hosts.setClockOffset(id, errorMs) });
  }

  /** Changes the clock and makes payments until `heal` is called. */
  async runDuringFaults(): Promise<void> {
    const { cluster, random } = this.#deps;
    this.#clock.setWrong();
    while (!this.#isHealed) {
      if (random.chance(0.1)) {
        this.#clock.change();
      }
      if (cluster.upNodes().length > 0) {
        void this.#pay(random.pick(ALARM_KEYS), this.#clock.drawOrder());
      }
      await this.#pass(random.between(0, cluster.unitMs));
    }
  }

  heal(): void {
    this.#isHealed = true;
    this.#clock.correct();
  }

  /**
   * Wakes the groups after a quiet period, usually while a host is down. They must take writes once that host is back or
   * the clock is right.
   * @throws LivenessFailure
   */
  async checkWake(): Promise<void> {
    const { cluster, random, situations } = this.#deps;
    this.#clock.setWrong();
    await this.#mustPay(this.#clock.newOrder());
    await this.#pass(QUIET_MS);
    situations.count('quiet for longer than keys are retained');
    const order = this.#clock.newOrder();
    const remedy = random.pick(['none needed', 'start', 'correction'] as const);
    if (remedy !== 'none needed') {
      const down = random.pick(cluster.ids.filter((id) => id !== this.#clock.id));
      cluster.crash(down, Number.MAX_SAFE_INTEGER);
      const paying = Promise.all(ALARM_KEYS.map((key) => this.#pay(key, order)));
      await this.#pass(2 * cluster.unitMs);
      if (remedy === 'correction') {
        this.#clock.correct();
      } else {
        cluster.start(down);
        await settle(cluster, 'a host starts', () =>
          cluster.upNodes().some(({ id }) => id === down) ? [] : [`host ${down}`],
        );
      }
      await paying;
    }
    await this.#mustPay(order);
    await this.#mustPay(order);
  }

  async #mustPay(order: Order): Promise<void> {
    for (const key of ALARM_KEYS) {
      let error = await this.#pay(key, order);
      for (let attempt = 1; error !== null && attempt < WRITE_ATTEMPTS; attempt += 1) {
        error = await this.#pay(key, order);
      }
      if (error !== null) {
        throw new LivenessFailure('one wrong clock stops no write', `group ${key}: ${error.message}`);
      }
    }
  }

  /** Pays through any host, and resolves with the error or `null`. The promise never settles if that host crashes. */
  async #pay(key: string, order: Order): Promise<ConsensusError | null> {
    const { cluster, random } = this.#deps;
    const { host, process } = random.pick(cluster.upNodes());
    await new Promise<void>((resolve) => process.io(resolve));
    return await host
      .group('alarm', key)
      .commands.pay(order, { idempotencyKey: order.key })
      .then(
        () => null,
        (error: unknown) => (ConsensusError.is(error) ? error : Promise.reject(error)),
      );
  }

  /** Lets time pass, and then checks the leaders whose writes wait. */
  async #pass(ms: number): Promise<void> {
    const { cluster } = this.#deps;
    await new Promise<void>((resolve) => cluster.network.timeline.after(ms, resolve));
    for (const { node } of cluster.upNodes().flatMap(({ host }) => [...host.parts.replicas.awake.values()])) {
      this.#clock.checkSplit(node.raft.runtime.group.core.clockSplit);
    }
  }
}
