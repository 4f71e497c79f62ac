/** Brings what a group wants done to the loop that does it. */

import type { Applier } from '../apply/applier.ts';
import { RejectedClaims, reportDivergedLog } from '../cluster/health-checks.ts';
import type { Effect } from '../core/effect.ts';
import { assertNever } from '../core/invariants.ts';
import type { Snapshots } from '../snapshot/snapshots.ts';
import type { DiskLoop } from './disk-loop.ts';
import type { HostEffect } from './group.ts';
import type { Host } from './host.ts';
import type { PeerLoop } from './peer-loop.ts';

export interface EffectRouterParts extends Host {
  readonly peers: PeerLoop;
  readonly applier: Applier;
  readonly snapshots: Snapshots;
  readonly disk: DiskLoop;
}

export class EffectRouter {
  readonly #parts: EffectRouterParts;
  readonly #refusedClaims: RejectedClaims;

  constructor(parts: EffectRouterParts) {
    this.#parts = parts;
    this.#refusedClaims = new RejectedClaims(parts);
  }

  execute(effect: HostEffect): void {
    const { disk, peers, applier, snapshots } = this.#parts;
    switch (effect.type) {
      case 'persist':
        disk.persist(effect);
        break;
      case 'replicate':
        peers.lines.replicate(effect);
        break;
      case 'send':
        peers.send(effect);
        break;
      case 'commit':
        disk.persister.saveCommitted(effect.logId);
        applier.commit(effect.logId.index);
        break;
      case 'install-snapshot':
        snapshots.receiver.prepare(effect);
        disk.persister.enqueue(effect);
        break;
      case 'send-snapshot':
        snapshots.sender.send(effect.to, effect.term, effect.epoch);
        break;
      case 'purge':
        disk.purge(effect.upTo);
        break;
      default:
        this.#tell(effect);
    }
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
          | 'peer-recovering'
          | 'clock-wrong';
      }
    >,
  ): void {
    const { peers, snapshots, events } = this.#parts;
    switch (effect.type) {
      case 'role-changed':
        if (effect.role !== 'leader') {
          snapshots.sender.abortAll('this node does not lead any more');
        }
        events.emit(effect);
        break;
      case 'membership-effective':
        peers.sync();
        events.emit({ type: 'membership-changed', membership: effect.membership, isCommitted: effect.isCommitted });
        break;
      case 'committed-contradicted':
        reportDivergedLog(this.#parts, effect);
        break;
      case 'claim-refused':
        this.#refusedClaims.report(effect);
        break;
      case 'peer-recovering':
      case 'clock-wrong':
        events.emit(effect);
        break;
      default:
        assertNever(effect);
    }
  }
}
