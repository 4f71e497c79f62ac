/** Executes the effects of a group by passing each one to the component that performs the I/O. */

import type { Events } from '../base/telemetry/events.ts';
import type { Effect, OutgoingMessage, PersistEffect } from '../core/effect.ts';
import type { LogId, NodeId } from '../core/ids.ts';
import { assertNever } from '../core/invariants.ts';
import type { Applier } from './apply/applier.ts';
import type { ExternalEffect, Group } from './group.ts';
import type { Hibernation } from './hibernation.ts';
import type { LogCache } from './replication/log-cache.ts';
import type { Peers } from './replication/peers.ts';
import type { Persister } from './replication/persister.ts';
import type { Snapshots } from './snapshot/snapshots.ts';

export interface EffectRouterDeps {
  readonly group: Group;
  readonly cache: LogCache;
  readonly events: Events;
  readonly peers: Peers;
  readonly persister: Persister;
  readonly applier: Applier;
  readonly snapshots: Snapshots;
  readonly hibernation: Hibernation;
  /** True while a call to the peer is in flight. */
  readonly hasCallsTo: (peer: NodeId) => boolean;
  readonly onDivergedLog: (effect: Extract<Effect, { type: 'committed-contradicted' }>) => void;
  readonly onRejectedClaim: (effect: Extract<Effect, { type: 'claim-rejected' }>) => void;
}

/**
 * A peer that lags by more entries than this is served from the log store, so that it cannot exhaust the leader's
 * memory.
 */
const CACHED_LAG_MAX = 4096;

export class EffectRouter {
  readonly #deps: EffectRouterDeps;

  constructor(deps: EffectRouterDeps) {
    this.#deps = deps;
  }

  execute(effect: ExternalEffect): void {
    const { peers, persister, applier, snapshots, events } = this.#deps;
    switch (effect.type) {
      case 'persist':
        this.#persist(effect);
        break;
      case 'replicate':
        peers.replicate(effect);
        break;
      case 'send':
        this.#send(effect);
        break;
      case 'commit':
        persister.saveCommitted(effect.logId);
        applier.commit(effect.logId.index);
        break;
      case 'install-snapshot':
        snapshots.receiver.prepare(effect);
        persister.enqueue(effect);
        break;
      case 'send-snapshot':
        snapshots.sender.send(effect.to, effect.term, effect.epoch);
        break;
      case 'purge':
        this.#purge(effect.upTo);
        break;
      case 'role-changed':
        if (effect.role !== 'leader') {
          snapshots.sender.abortAll('this node is no longer the leader');
        }
        events.emit(effect);
        break;
      case 'membership-effective':
        this.syncPeers();
        events.emit({ type: 'membership-changed', membership: effect.membership, isCommitted: effect.isCommitted });
        break;
      case 'committed-contradicted':
        this.#deps.onDivergedLog(effect);
        break;
      case 'claim-rejected':
        this.#deps.onRejectedClaim(effect);
        break;
      case 'hibernating':
        this.#deps.hibernation.onHibernating(effect.term);
        break;
      case 'hibernated':
        this.#deps.hibernation.onHibernated();
        break;
      case 'peer-recovering':
      case 'clock-wrong':
        events.emit(effect);
        break;
      default:
        assertNever(effect);
    }
  }

  /** Called when a write is durable: sends the messages that were waiting for it, and notifies the core. */
  onDurable(seq: number, messages: readonly OutgoingMessage[]): void {
    for (const outgoing of messages) {
      this.#send(outgoing);
    }
    this.#deps.group.onPersisted(seq);
  }

  /** Connects to new members. A removed member keeps its connection while the leader still replicates to it. */
  syncPeers(): void {
    const { group, peers, hasCallsTo } = this.#deps;
    const replicated = group.core.peers();
    peers.sync(group.status.membership.membership.nodes, (peer) => replicated.has(peer) || hasCallsTo(peer));
  }

  /** Releases the cached entries that are applied, durable and sent. */
  trimCache(): void {
    const { group, cache } = this.#deps;
    cache.releaseTo(Math.min(group.core.dispatchedIndex(CACHED_LAG_MAX), group.applyQueue.applied.index));
  }

  /** A response returns on the connection of its request. Other messages use this node's connection to the peer. */
  #send({ to, message, replyId }: OutgoingMessage): void {
    const { group, peers } = this.#deps;
    if (replyId === 0 || !group.calls.respond(replyId, message)) {
      peers.send(to, message);
    }
  }

  #persist(effect: PersistEffect): void {
    const { group, cache, persister } = this.#deps;
    if (effect.truncateFrom !== null) {
      cache.truncate(effect.truncateFrom);
    }
    this.trimCache();
    cache.append(effect.entries);
    cache.evictTo(group.core.durableIndex);
    persister.enqueue(effect);
  }

  #purge(upTo: LogId): void {
    const { cache, persister, events } = this.#deps;
    cache.purgeTo(upTo.index);
    persister.purge(upTo);
    events.emit({ type: 'log-purged', upTo });
  }
}
