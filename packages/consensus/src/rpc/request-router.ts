/** Brings what another node asks to the loop that answers it. */

import { APPLY_TIME, answerApplyTime } from '../cluster/slow-apply.ts';
import type { NodeId } from '../core/ids.ts';
import type { EffectRouterParts } from '../engine/effect-router.ts';
import { isClientId, type PeerRequest, type PeerResponse } from '../ports/network.ts';

export async function routeRequest(
  { group, observer, switches, peers, disk, snapshots }: EffectRouterParts,
  from: NodeId,
  request: PeerRequest,
  signal: AbortSignal,
): Promise<PeerResponse> {
  if (request.type === 'call' && request.call === APPLY_TIME) {
    return switches.mayLead ? answerApplyTime(observer, group.applyQueue.applied) : { type: 'noted' };
  }
  switch (request.type) {
    case 'compare-state':
    case 'want-state':
      return snapshots.stateCheck.answer(from, request);
    case 'snapshot':
      return await snapshots.receiver.take(from, request);
    case 'disk-room':
      return disk.room.onTold(from, request);
    case 'drain':
    case 'drained':
      return peers.drains.onAsked(from, request.type === 'drained');
    default:
      if (!isClientId(from)) {
        group.post({ type: 'peer-waits', peer: from });
      }
      return await peers.forwarder.answer(from, request, signal);
  }
}
