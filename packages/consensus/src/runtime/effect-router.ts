/** Brings what a group wants done to the loop that does it. */
import type { Effect, OutgoingMessage, PersistEffect } from '../core/effect.ts';
import { assertNever } from '../core/invariants.ts';
import type { Group, HostEffect } from '../group/group.ts';
import type { Applier } from './apply/applier.ts';
import type { LogCache } from './disk/log-cache.ts';
import type { Persister } from './disk/persister.ts';
import type { Peers } from './peers/peers.ts';
import { RefusedClaims } from './peers/refused-claims.ts';
import type { Snapshots } from './snapshots/snapshots.ts';
import type { DivergedLogParts } from './watch/diverged-log.ts';
import { reportDivergedLog } from './watch/diverged-log.ts';
import type { Events } from './watch/events.ts';

export interface EffectRouterParts extends DivergedLogParts {
  readonly group: Group;
  readonly events: Events;
  readonly cache: LogCache;
  readonly persister: Persister;
  readonly applier: Applier;
  readonly snapshots: Snapshots;
  readonly peers: Peers;
}

/** A peer that is more entries behind gets them from the log: a slow one must not cost the leader its memory. */
const CACHED_LAG_MAX = 4096;

export class EffectRouter {
  readonly #parts: EffectRouterParts;
  readonly #refusedClaims: RefusedClaims;

  constructor(parts: EffectRouterParts) {
    this.#parts = parts;
    this.#refusedClaims = new RefusedClaims(parts);
  }

  execute(effect: HostEffect): void {
    const { persister, peers, applier, snapshots, cache, events } = this.#parts;
    switch (effect.type) {
      case 'persist':
        this.#persist(effect);
        break;
      case 'replicate':
        peers.replicate(effect);
        break;
      case 'send':
        this.send(effect);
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
        cache.purgeTo(effect.upTo.index);
        persister.purge(effect.upTo);
        events.emit({ type: 'log-purged', upTo: effect.upTo });
        break;
      default:
        this.#tell(effect);
    }
  }

  /** A reply goes back the way its question came; anything else over this node's line to the peer. */
  send({ to, message, replyId }: OutgoingMessage): void {
    const { group, peers } = this.#parts;
    if (replyId === 0 || !group.calls.answer(replyId, message)) {
      peers.send(to, message);
    }
  }

  /** Opens lines to new members. One that left keeps its line while the leader still has something to tell it. */
  syncPeers(): void {
    const { group, peers } = this.#parts;
    const known = group.core.peers();
    peers.sync(group.status.membership.membership.nodes, (peer) => known.has(peer));
  }

  #persist(effect: PersistEffect): void {
    const { cache, persister, group, applier } = this.#parts;
    if (effect.truncateFrom !== null) {
      cache.truncate(effect.truncateFrom);
    }
    cache.releaseTo(Math.min(group.core.handedOnIndex(CACHED_LAG_MAX), applier.applied.index));
    cache.append(effect.entries);
    cache.evictTo(group.core.durableIndex);
    persister.enqueue(effect);
  }

  /** What others on this node, and its operator, are to know. */
  #tell(
    effect: Extract<
      Effect,
      {
        type:
          | 'role-changed'
          | 'membership-effective'
          | 'committed-contradicted'
          | 'claim-refused'
          | 'peer-diverged'
          | 'clock-wrong';
      }
    >,
  ): void {
    const { snapshots, events } = this.#parts;
    switch (effect.type) {
      case 'role-changed':
        if (effect.role !== 'leader') {
          snapshots.sender.abortAll('this node does not lead any more');
        }
        events.emit(effect);
        break;
      case 'membership-effective':
        this.syncPeers();
        events.emit({ type: 'membership-changed', membership: effect.membership, isCommitted: effect.isCommitted });
        break;
      case 'committed-contradicted':
        reportDivergedLog(this.#parts, effect);
        break;
      case 'claim-refused':
        this.#refusedClaims.report(effect);
        break;
      case 'peer-diverged':
      case 'clock-wrong':
        events.emit(effect);
        break;
      default:
        assertNever(effect);
    }
  }
}
