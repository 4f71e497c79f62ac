/** The lines to all peers, kept in step with the membership. */

import { PayloadTooLargeError, PeerRefusedError } from '../base/errors.ts';
import type { ReplicateEffect } from '../core/effect.ts';
import type { NodeId } from '../core/ids.ts';
import type { BasicNode, Membership } from '../core/membership/membership.ts';
import type { Message } from '../core/message.ts';
import { quorumValue } from '../core/quorum.ts';
import { MESSAGE_OVERHEAD_BYTES, type PeerConnection } from '../ports/network.ts';
import type { Events } from '../telemetry/events.ts';
import type { Health } from '../telemetry/health.ts';
import { RoundTrip, type RoundTripParts } from '../telemetry/round-trip.ts';
import { Replicator, type ReplicatorParts } from './replicator.ts';

export interface PeersParts extends ReplicatorParts, RoundTripParts {
  readonly nodeId: NodeId;
  readonly events: Events;
  readonly health: Pick<Health, 'state' | 'withdraw'>;
  /** The voter sets that decide now. */
  readonly configs: () => Membership['configs'];
  /** A member as it can be reached. */
  readonly locate: (peer: NodeId, node: BasicNode) => BasicNode;
  readonly onMessage: (from: NodeId, message: Message) => void;
}

/** No network may have a smaller limit. */
const ALWAYS_FITS_BYTES = 512;

/** A peer that gives ever new reasons is not news each time. */
const REASONS_MAX = 8;

export class Peers {
  readonly #parts: PeersParts;
  readonly #replicators = new Map<NodeId, Replicator>();
  readonly #roundTrips = new Map<NodeId, RoundTrip>();
  /** The reasons that were told of a peer that was lost and not heard since. The first may hide the one to mend. */
  readonly #unreachable = new Map<NodeId, Set<string>>();
  /** Why something that was sent to a peer did not get there, the last time. */
  readonly #losses = new Map<NodeId, string>();
  #members: ReadonlyMap<NodeId, BasicNode> = new Map();
  /** Members that went on in another cluster with the data of this one, and what they say of it. */
  readonly #gone = new Map<NodeId, string>();

  constructor(parts: PeersParts) {
    this.#parts = parts;
  }

  /** Opens and closes lines. A member with a new address gets a new line; one in `keep` stays though it left. */
  sync(members: ReadonlyMap<NodeId, BasicNode>, keep: (peer: NodeId) => boolean): void {
    const nodes = new Map([...members].map(([peer, node]) => [peer, this.#parts.locate(peer, node)]));
    this.#members = nodes;
    for (const peer of this.#gone.keys()) {
      if (!nodes.has(peer)) {
        this.#setGone(peer, null);
      }
    }
    for (const [peer, replicator] of this.#replicators) {
      const node = nodes.get(peer);
      const isSame =
        node !== undefined && node.addr === replicator.node.addr && node.instanceId === replicator.node.instanceId;
      if (isSame || (node === undefined && keep(peer))) {
        continue;
      }
      replicator.close();
      this.#replicators.delete(peer);
      this.#roundTrips.delete(peer);
      this.#unreachable.delete(peer);
      this.#losses.delete(peer);
      this.#setGone(peer, null);
    }
    for (const [peer, node] of nodes) {
      if (peer === this.#parts.nodeId || this.#replicators.has(peer)) {
        continue;
      }
      this.#replicators.set(peer, this.#open(peer, node));
    }
  }

  send(to: NodeId, message: Message): void {
    this.#roundTrips.get(to)?.onSend(message);
    this.#replicators.get(to)?.send(message);
  }

  replicate(effect: ReplicateEffect): void {
    this.#replicators.get(effect.to)?.replicate(effect);
  }

  connection(peer: NodeId): PeerConnection | null {
    return this.#replicators.get(peer)?.connection ?? null;
  }

  /**
   * Returns the request if a quorum takes it: once appended, a larger one would hold up all that come after it. Whoever
   * does not answer takes nothing, unless there is no quorum anyway.
   * @throws PayloadTooLargeError
   */
  requireFitting(payload: Uint8Array): Uint8Array {
    if (payload.byteLength <= ALWAYS_FITS_BYTES) {
      return payload;
    }
    const takes = (id: NodeId): number =>
      this.isUnreachable(id) ? 0 : (this.connection(id)?.maxMessageBytes ?? Number.POSITIVE_INFINITY);
    const limitBytes = quorumValue(this.#parts.configs(), takes) - MESSAGE_OVERHEAD_BYTES;
    if (limitBytes < 0 || payload.byteLength <= limitBytes) {
      return payload;
    }
    throw new PayloadTooLargeError(payload.byteLength, limitBytes, 'what a majority takes by its maxFrameBytes');
  }

  /** Why something that was sent to the peer did not get there, the last time; `null` when nothing was lost. */
  lastSendError(peer: NodeId): string | null {
    return this.#losses.get(peer) ?? null;
  }

  /** Has the peer been lost and not been heard since? */
  isUnreachable(peer: NodeId): boolean {
    return this.#unreachable.has(peer);
  }

  close(): void {
    for (const replicator of this.#replicators.values()) {
      replicator.close();
    }
    this.#replicators.clear();
  }

  /** It is said of this node as long as one of them is a member: what a peer claims stops nothing. */
  #setGone(peer: NodeId, message: string | null): void {
    if (message !== null && this.#members.has(peer)) {
      this.#gone.set(peer, message);
    } else if (!this.#gone.delete(peer)) {
      return;
    }
    const [reason] = this.#gone.values();
    if (reason === undefined) {
      this.#parts.health.withdraw('SUPERSEDED');
    } else {
      this.#parts.health.state('SUPERSEDED', reason);
    }
  }

  #open(peer: NodeId, node: BasicNode): Replicator {
    const { events, onMessage, onLost } = this.#parts;
    const roundTrip = new RoundTrip(this.#parts, peer);
    this.#roundTrips.set(peer, roundTrip);
    // A line that was replaced may still fail; that says nothing about the new one.
    const isClosed = (): boolean => opened !== null && this.#replicators.get(peer) !== opened;
    let opened: Replicator | null = null;
    const replicator = new Replicator(this.#parts, peer, node, {
      onMessage: (message) => {
        if (isClosed()) {
          return;
        }
        if (this.#unreachable.delete(peer)) {
          this.#setGone(peer, null);
          events.emit({ type: 'peer-reachable', peer });
        }
        roundTrip.onMessage(message);
        onMessage(peer, message);
      },
      onUnreachable: (error) => {
        if (isClosed()) {
          return;
        }
        onLost(peer);
        this.#losses.set(peer, error.message);
        if (error instanceof PeerRefusedError && error.reason === 'superseded') {
          this.#setGone(peer, error.message);
        }
        const told = this.#unreachable.get(peer) ?? new Set();
        this.#unreachable.set(peer, told);
        if (told.has(error.message) || told.size === REASONS_MAX) {
          return;
        }
        told.add(error.message);
        events.emit({ type: error instanceof PeerRefusedError ? 'peer-refused' : 'peer-unreachable', peer, error });
      },
    });
    opened = replicator;
    return replicator;
  }
}
