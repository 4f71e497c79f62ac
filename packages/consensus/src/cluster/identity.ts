/** Whose store this is, and which cluster it joined. */

import type { RuntimeParts } from '../engine/runtime-parts.ts';
import type { LogStore, StoreIdentity } from '../ports/log-store.ts';
import type { Founding, LocalIdentity } from '../ports/network.ts';

type IdentityPorts = Pick<RuntimeParts, 'logStore' | 'random'>;

/** A store that a cluster knows this node by, other than the one it runs with. */
export interface EarlierStore {
  readonly instanceId: string;
  readonly clusterId: string;
}

export class Identity {
  /** What this node tells peers that wait, as it does, for their first membership. */
  founding: Founding | null = null;
  readonly #logStore: LogStore;
  readonly #onFailure: (error: unknown) => void;
  readonly #startId: string;
  #stored: StoreIdentity;
  #local: LocalIdentity;
  #earlierStore: EarlierStore | null = null;

  constructor({ logStore, random }: IdentityPorts, stored: StoreIdentity, onFailure: (error: unknown) => void) {
    this.#logStore = logStore;
    this.#startId = random.uniqueId();
    this.#stored = stored;
    this.#local = { ...stored, startId: this.#startId };
    this.#onFailure = onFailure;
  }

  /** The same object until it changes. */
  get local(): LocalIdentity {
    return this.#local;
  }

  /** What this node was before it lost its data, as a member of its cluster told it since the process started. */
  get earlierStore(): EarlierStore | null {
    return this.#earlierStore;
  }

  noteEarlierStore(store: EarlierStore): void {
    this.#earlierStore = store;
  }

  /** Makes this node part of a cluster, once. Resolves when that is durable; a node that can't write it must not go on. */
  async join(clusterId: string): Promise<void> {
    if (this.#stored.clusterId !== null) {
      return;
    }
    this.#stored = { ...this.#stored, clusterId };
    this.#local = { ...this.#stored, startId: this.#startId };
    try {
      await this.#logStore.saveIdentity(this.#stored);
    } catch (error) {
      this.#onFailure(error);
      throw error;
    }
  }

  /**
   * Takes over the cluster id of a peer. Nobody waits: the store keeps the order of writes, so whatever this node
   * promises to that peer is durable only after its identity is.
   */
  adopt(clusterId: string): void {
    this.join(clusterId).catch(() => undefined);
  }
}
