/** The connection to one peer. Turns the core's `replicate` effects into append requests that carry the entries. */

import type { NodeConfig } from '../../base/config.ts';
import type { LogStore } from '../../base/ports/log-store.ts';
import type { Network, PeerConnection, PeerEvents } from '../../base/ports/network.ts';
import type { ReplicateEffect } from '../../core/effect.ts';
import { type Entry, lastLogIdOf } from '../../core/entry.ts';
import type { LogIndex, NodeId } from '../../core/ids.ts';
import type { BasicNode } from '../../core/membership/membership.ts';
import type { Message } from '../../core/message.ts';
import type { LogCache } from './log-cache.ts';

export interface ReplicatorDeps {
  readonly network: Network;
  readonly logStore: LogStore;
  readonly cache: LogCache;
  readonly config: Pick<NodeConfig, 'maxPayloadBytes'>;
  /** True if this node is still the leader of the effect's term. */
  readonly isCurrent: (effect: ReplicateEffect) => boolean;
  /** The entries before `toIndex` were sent. For an unsized effect, that may differ from its `toIndex`. */
  readonly onSent: (effect: ReplicateEffect, toIndex: LogIndex) => void;
  /** Reading from this node's log store failed. */
  readonly onReadFailure: (error: unknown) => void;
  /** A message could not be sent. */
  readonly onLost: (peer: NodeId) => void;
}

export class Replicator {
  readonly peer: NodeId;
  readonly node: BasicNode;
  readonly connection: PeerConnection;
  readonly #deps: ReplicatorDeps;
  /** The chain of appends that are waiting for the log store. Later appends must not overtake them. */
  #reading: Promise<void> | null = null;

  constructor(deps: ReplicatorDeps, peer: NodeId, node: BasicNode, events: PeerEvents) {
    this.#deps = deps;
    this.peer = peer;
    this.node = node;
    this.connection = deps.network.connect({ nodeId: peer, addr: node.addr, instanceId: node.instanceId }, events);
  }

  send(message: Message): void {
    if (!this.connection.send(message)) {
      this.#deps.onLost(this.peer);
    }
  }

  replicate(effect: ReplicateEffect): void {
    const { fromIndex, toIndex } = effect;
    // Take the entries now even if the append must wait, because the cache evicts entries that the core considers sent.
    const cached = fromIndex === toIndex ? [] : this.#deps.cache.slice(fromIndex, toIndex);
    if (this.#reading === null && cached !== null) {
      this.#sendAppend(effect, cached);
      return;
    }
    const reading = (this.#reading ?? Promise.resolve()).then(() => this.#readAndSend(effect, cached));
    this.#reading = reading;
    reading.then(
      () => {
        if (this.#reading === reading) {
          this.#reading = null;
        }
      },
      (error: unknown) => this.#deps.onReadFailure(error),
    );
  }

  close(): void {
    this.connection.close();
  }

  async #readAndSend(effect: ReplicateEffect, cached: readonly Entry[] | null): Promise<void> {
    const { logStore, config, isCurrent, onLost } = this.#deps;
    if (!isCurrent(effect)) {
      return;
    }
    const { fromIndex, toIndex } = effect;
    const entries = cached ?? (await logStore.read(fromIndex, toIndex, config.maxPayloadBytes));
    if (!isCurrent(effect)) {
      return;
    }
    // The entries were purged or truncated in the meantime. The core will probe the peer again.
    if (cached === null && (entries[0]?.logId.index ?? Number.POSITIVE_INFINITY) > fromIndex) {
      onLost(this.peer);
    } else {
      this.#sendAppend(effect, entries);
    }
  }

  #sendAppend(effect: ReplicateEffect, entries: readonly Entry[]): void {
    const { term, epoch, round, prevLogId, commitIndex } = effect;
    this.send({ type: 'append-request', term, epoch, round, prevLogId, entries, commitIndex });
    const last = entries.at(-1);
    this.#deps.onSent(effect, (last === undefined ? prevLogId : lastLogIdOf(last)).index + 1);
  }
}
