/** Brings what another node asks to the loop that answers it. */

import type { DiskRoom } from '../cluster/disk-space.ts';
import type { Drains } from '../cluster/drains.ts';
import { APPLY_TIME, answerApplyTime } from '../cluster/slow-apply.ts';
import type { NodeId } from '../core/ids.ts';
import type { NodeContext } from '../engine/context.ts';
import { isClientId, type PeerRequest, type PeerResponse } from '../ports/network.ts';
import type { Snapshots } from '../snapshot/snapshots.ts';
import type { Forwarder } from './forwarding.ts';

interface RequestHandlers extends Pick<NodeContext, 'group' | 'observer' | 'switches'> {
  readonly snapshots: Snapshots;
  readonly diskRoom: DiskRoom;
  readonly drains: Drains;
  readonly forwarder: Forwarder;
}

export async function routeRequest(
  { group, observer, switches, snapshots, diskRoom, drains, forwarder }: RequestHandlers,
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
      return diskRoom.onTold(from, request);
    case 'drain':
    case 'drained':
      return drains.onAsked(from, request.type === 'drained');
    default:
      if (!isClientId(from)) {
        group.post({ type: 'peer-waits', peer: from });
      }
      return await forwarder.answer(from, request, signal);
  }
}
