/** The addresses of the pods, and the file that stands in for the cluster's DNS. */
import { mkdirSync, renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import type { ClusterNetwork } from '../network/cluster-network.ts';

/** Few, so that a pod often gets the former address of another. */
export const ADDRESS_COUNT = 7;

export interface PodAddress {
  readonly ip: string;
  readonly namespace: string | null;
  /** Drops all packets from and to the address until another pod gets it. */
  release(): Promise<void>;
}

export class PodNetwork {
  /** Contains the file `hosts`. */
  readonly directory: string;
  readonly #network: ClusterNetwork;
  readonly #random: SeededRandom;
  readonly #free = new Set(Array.from({ length: ADDRESS_COUNT }, (_, slot) => slot));
  readonly #reconnects = new Map<number, () => Promise<void>>();
  readonly #slotsByName = new Map<string, number>();

  constructor(network: ClusterNetwork, directory: string, random: SeededRandom) {
    this.#network = network;
    this.directory = directory;
    this.#random = random;
    mkdirSync(directory);
  }

  /** Returns an address other than the previous one of this name, to which the name resolves until `publish`. */
  async assign(hostName: string): Promise<PodAddress> {
    const slot = this.#random.pick([...this.#free].filter((free) => free !== this.#slotsByName.get(hostName)));
    this.#free.delete(slot);
    this.#slotsByName.set(hostName, slot);
    await this.#reconnects.get(slot)?.();
    const { clientHost: ip, namespace } = this.#network.slot(slot);
    const release = async (): Promise<void> => {
      this.#reconnects.set(slot, await this.#network.unplug(slot));
      this.#free.add(slot);
    };
    return { ip, namespace, release };
  }

  /** Makes the names of these pods resolve, and no others. */
  publish(pods: readonly { readonly ip: string; readonly hostName: string }[]): void {
    const path = join(this.directory, 'hosts');
    writeFileSync(`${path}.new`, pods.map(({ ip, hostName }) => `${ip} ${hostName}\n`).join(''));
    renameSync(`${path}.new`, path);
  }
}
