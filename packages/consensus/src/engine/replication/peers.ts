/** The connections to all peers, kept in sync with the membership. */

import { PeerRefusedError, UnreachableError } from '../../base/errors.ts';
import type { PeerConnection } from '../../base/ports/network.ts';
import type { Events } from '../../base/telemetry/events.ts';
import type { ReplicateEffect } from '../../core/effect.ts';
import type { NodeId } from '../../core/ids.ts';
import type { BasicNode } from '../../core/membership/membership.ts';
import type { Message } from '../../core/message.ts';
import type { Health } from '../health.ts';
import { Replicator, type ReplicatorDeps } from './replicator.ts';
import { RoundTrip, type RoundTripDeps } from './round-trip.ts';

export interface PeersDeps extends ReplicatorDeps, RoundTripDeps {
  readonly nodeId: NodeId;
  readonly events: Events;
  readonly health: Pick<Health, 'state' | 'withdraw'>;
  readonly leaderId: () => NodeId | null;
  /** Returns the member with its current address, which may differ from the one in the membership. */
  readonly locate: (peer: NodeId, node: BasicNode) => BasicNode;
  readonly onMessage: (from: NodeId, message: Message) => void;
}

/** The maximum number of distinct errors that are reported as events for one outage of a peer. */
const REASONS_MAX = 8;

export class Peers {
  readonly #deps: PeersDeps;
  readonly #replicators = new Map<NodeId, Replicator>();
  readonly #roundTrips = new Map<NodeId, RoundTrip>();
  /**
   * The errors already reported for each unreachable peer. Each distinct one is reported, as the first may hide the
   * cause.
   */
  readonly #unreachable = new Map<NodeId, Set<string>>();
  /** The message of the last connection error for each peer. */
  readonly #sendErrors = new Map<NodeId, string>();
  #members: ReadonlyMap<NodeId, BasicNode> = new Map();
  /** Members that now belong to a cluster that was recovered from this one's data, with their error messages. */
  readonly #superseded = new Map<NodeId, string>();

  #graceEndsMs = Number.NEGATIVE_INFINITY;

  constructor(deps: PeersDeps) {
    this.#deps = deps;
  }

  /** Nodes start at slightly different times. For `graceMs`, a peer that has not been seen yet causes no event. */
  beginGracePeriod(graceMs: number): void {
    this.#graceEndsMs = this.#deps.clock.nowMs() + graceMs;
  }

  /**
   * Opens and closes connections. A member with a new address is reconnected. A removed one stays if `keep` returns
   * true.
   */
  sync(members: ReadonlyMap<NodeId, BasicNode>, keep: (peer: NodeId) => boolean): void {
    const nodes = new Map([...members].map(([peer, node]) => [peer, this.#deps.locate(peer, node)]));
    this.#members = nodes;
    for (const peer of this.#superseded.keys()) {
      if (!nodes.has(peer)) {
        this.#setSuperseded(peer, null);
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
      this.#sendErrors.delete(peer);
      this.#setSuperseded(peer, null);
    }
    for (const [peer, node] of nodes) {
      if (peer === this.#deps.nodeId || this.#replicators.has(peer)) {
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

  /** Returns the message of the last connection error for the peer, or `null` if there was none. */
  lastSendError(peer: NodeId): string | null {
    return this.#sendErrors.get(peer) ?? null;
  }

  /** True if the connection to the peer failed and no message has been received from it since. */
  isUnreachable(peer: NodeId): boolean {
    return this.#unreachable.has(peer);
  }

  close(): void {
    for (const replicator of this.#replicators.values()) {
      replicator.close();
    }
    this.#replicators.clear();
  }

  /** Reports `SUPERSEDED` while any member claims it. A peer's claim is not proof, so it does not stop the node. */
  #setSuperseded(peer: NodeId, message: string | null): void {
    if (message !== null && this.#members.has(peer)) {
      this.#superseded.set(peer, message);
    } else if (!this.#superseded.delete(peer)) {
      return;
    }
    const [reason] = this.#superseded.values();
    if (reason === undefined) {
      this.#deps.health.withdraw('SUPERSEDED');
    } else {
      this.#deps.health.state('SUPERSEDED', reason);
    }
  }

  #open(peer: NodeId, node: BasicNode): Replicator {
    const { clock, events, leaderId, onMessage, onLost } = this.#deps;
    const roundTrip = new RoundTrip(this.#deps, peer);
    this.#roundTrips.set(peer, roundTrip);
    // A connection that was replaced may still report errors, which say nothing about the new one.
    const isClosed = (): boolean => opened !== null && this.#replicators.get(peer) !== opened;
    let opened: Replicator | null = null;
    let hasResponded = false;
    const replicator = new Replicator(this.#deps, peer, node, {
      onMessage: (message) => {
        if (isClosed()) {
          return;
        }
        hasResponded = true;
        const reported = this.#unreachable.get(peer);
        if (this.#unreachable.delete(peer) && reported?.size !== 0) {
          this.#setSuperseded(peer, null);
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
        this.#sendErrors.set(peer, error.message);
        if (error instanceof PeerRefusedError && error.reason === 'superseded') {
          this.#setSuperseded(peer, error.message);
        }
        const reported = this.#unreachable.get(peer) ?? new Set();
        this.#unreachable.set(peer, reported);
        const mayBeStarting =
          error instanceof UnreachableError &&
          !hasResponded &&
          peer !== leaderId() &&
          clock.nowMs() < this.#graceEndsMs;
        if (mayBeStarting || reported.has(error.message) || reported.size === REASONS_MAX) {
          return;
        }
        reported.add(error.message);
        events.emit({ type: error instanceof PeerRefusedError ? 'peer-refused' : 'peer-unreachable', peer, error });
      },
    });
    opened = replicator;
    return replicator;
  }
}
