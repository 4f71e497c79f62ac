/** The line to one peer: turns what the core wants sent into messages with entries in them. */

import type { ConsensusConfig } from '../config.ts';
import type { ReplicateEffect } from '../core/effect.ts';
import { ENTRY_OVERHEAD_BYTES, type Entry } from '../core/entry.ts';
import type { LogIndex, NodeId } from '../core/ids.ts';
import type { BasicNode } from '../core/membership/membership.ts';
import type { Message } from '../core/message.ts';
import type { LogStore } from '../ports/log-store.ts';
import { MESSAGE_OVERHEAD_BYTES, type Network, type PeerConnection, type PeerEvents } from '../ports/network.ts';
import type { LogCache } from './log-cache.ts';

export interface ReplicatorParts {
  readonly network: Network;
  readonly logStore: LogStore;
  readonly cache: LogCache;
  readonly config: Pick<ConsensusConfig, 'maxPayloadBytes'>;
  /** Is this append still worth sending? */
  readonly isCurrent: (effect: ReplicateEffect) => boolean;
  /** An append left, perhaps with fewer entries than it was to have. */
  readonly onSent: (effect: ReplicateEffect, toIndex: LogIndex) => void;
  /** Entries that should be there could not be read from this node's log. */
  readonly onReadFailure: (error: unknown) => void;
  /** The peer does not take this entry, however it is sent. */
  readonly onTooLarge: (index: LogIndex) => void;
  /** Something was not sent. */
  readonly onLost: (peer: NodeId) => void;
}

export class Replicator {
  readonly peer: NodeId;
  readonly node: BasicNode;
  readonly connection: PeerConnection;
  readonly #parts: ReplicatorParts;
  /** Appends that wait for entries from the store; later ones must not overtake them. */
  #reading: Promise<void> | null = null;

  constructor(parts: ReplicatorParts, peer: NodeId, node: BasicNode, events: PeerEvents) {
    this.#parts = parts;
    this.peer = peer;
    this.node = node;
    this.connection = parts.network.connect({ nodeId: peer, addr: node.addr, instanceId: node.instanceId }, events);
  }

  send(message: Message): void {
    if (!this.connection.send(message)) {
      this.#parts.onLost(this.peer);
    }
  }

  replicate(effect: ReplicateEffect): void {
    const { fromIndex, toIndex } = effect;
    // Taken now, even if they must wait: the cache lets go of what the core counts as sent.
    const cached = fromIndex === toIndex ? [] : this.#parts.cache.slice(fromIndex, toIndex);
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
      (error: unknown) => this.#parts.onReadFailure(error),
    );
  }

  close(): void {
    this.connection.close();
  }

  async #readAndSend(effect: ReplicateEffect, cached: readonly Entry[] | null): Promise<void> {
    const { logStore, config, isCurrent, onLost } = this.#parts;
    if (!isCurrent(effect)) {
      return;
    }
    const { fromIndex, toIndex } = effect;
    const entries = cached ?? (await logStore.read(fromIndex, toIndex, config.maxPayloadBytes));
    if (!isCurrent(effect)) {
      return;
    }
    // Purged or truncated meanwhile: the core finds the position anew.
    if (cached === null && entries[0]?.logId.index !== fromIndex) {
      onLost(this.peer);
    } else {
      this.#sendAppend(effect, entries);
    }
  }

  #sendAppend(effect: ReplicateEffect, entries: readonly Entry[]): void {
    const { term, epoch, round, commitIndex, fromIndex } = effect;
    let { prevLogId } = effect;
    const roomBytes = this.#roomBytes;
    for (const part of this.#fitting(entries, roomBytes)) {
      this.send({ type: 'append-request', term, epoch, round, prevLogId, entries: part, commitIndex });
      prevLogId = part.at(-1)?.logId ?? prevLogId;
      // Sent all the same: whoever loses it says why, with what to do.
      if (part.some(({ payload }) => payload.byteLength > roomBytes)) {
        this.#parts.onTooLarge(prevLogId.index);
      }
    }
    this.#parts.onSent(effect, fromIndex + entries.length);
  }

  get #roomBytes(): number {
    return (this.connection.maxMessageBytes ?? Number.POSITIVE_INFINITY) - MESSAGE_OVERHEAD_BYTES;
  }

  /** The peer may take less in one message than this node wants to send. */
  #fitting(entries: readonly Entry[], maxBytes: number): readonly (readonly Entry[])[] {
    if (entries.length <= 1 || this.#parts.config.maxPayloadBytes <= maxBytes) {
      return [entries];
    }
    const parts: Entry[][] = [];
    let freeBytes = 0;
    for (const entry of entries) {
      const bytes = entry.payload.byteLength + ENTRY_OVERHEAD_BYTES;
      if (parts.length === 0 || bytes > freeBytes) {
        parts.push([]);
        freeBytes = maxBytes;
      }
      parts.at(-1)?.push(entry);
      freeBytes -= bytes;
    }
    return parts;
  }
}
