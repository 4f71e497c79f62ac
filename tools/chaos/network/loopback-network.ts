/** Runs all nodes on 127.0.0.1, each behind a proxy. Requires no privileges. */
import type { ClusterNetwork, SlotAddresses } from './cluster-network.ts';
import { type Link, type LinkCondition, LinkTable, linksBetween } from './link.ts';
import type { LinkProxyCounts } from './link-proxy.ts';
import { Proxies, type ProxiesOptions } from './proxies.ts';

const HOST = '127.0.0.1';

export class LoopbackNetwork implements ClusterNetwork {
  readonly kind = 'loopback';
  readonly clientNamespace = null;
  readonly #nodes: number;
  readonly #proxies: Proxies;
  readonly #table = new LinkTable();

  static async open(nodes: number, options: ProxiesOptions): Promise<LoopbackNetwork> {
    const setups = Array.from({ length: nodes }, (_, slot) => ({
      slot,
      endpoint: { host: HOST, port: 0 },
      namespace: null,
    }));
    return new LoopbackNetwork(nodes, await Proxies.open(setups, options));
  }

  private constructor(nodes: number, proxies: Proxies) {
    this.#nodes = nodes;
    this.#proxies = proxies;
  }

  slot(slot: number): SlotAddresses {
    return {
      namespace: null,
      peerAddress: `${HOST}:${this.#proxies.portAt(slot)}`,
      peerHost: HOST,
      peerPort: 0,
      clientHost: HOST,
      clientPort: 0,
    };
  }

  async setPeerPort(slot: number, peerPort: number): Promise<void> {
    await this.#proxies.setTarget(slot, { host: HOST, port: peerPort });
  }

  async impair(links: readonly Link[], condition: Partial<LinkCondition>): Promise<() => Promise<void>> {
    const remove = this.#table.add(links, condition);
    await this.#proxies.apply(this.#table);
    return async () => {
      remove();
      await this.#proxies.apply(this.#table);
    };
  }

  async unplug(slot: number): Promise<() => Promise<void>> {
    const all = Array.from({ length: this.#nodes }, (_, other) => other);
    return await this.impair(linksBetween([slot], all), { isCut: true });
  }

  async counts(): Promise<LinkProxyCounts> {
    return await this.#proxies.counts();
  }
}
