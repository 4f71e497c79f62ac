/** Which part of a node answers what another one asks. */
import type { LogId, NodeId } from '../../core/ids.ts';
import type { PeerRequest, PeerResponse } from '../../ports/network.ts';
import type { DiskRoom } from '../disk/disk-room.ts';
import type { CheckedParts } from '../runtime-parts.ts';
import type { SnapshotReceiver } from '../snapshots/snapshot-receiver.ts';
import type { StateCheck } from '../snapshots/state-check.ts';
import type { Switches } from '../switches.ts';
import { APPLY_TIME, answerApplyTime } from '../watch/slow-apply.ts';
import type { Drains } from './drains.ts';
import type { Forwarder } from './forwarding.ts';

export interface RequestAnswerers {
  readonly parts: Pick<CheckedParts, 'observer'>;
  readonly switches: Pick<Switches, 'mayLead'>;
  readonly appliedLogId: LogId;
  readonly forwarder: Forwarder;
  readonly diskRoom: DiskRoom;
  readonly drains: Drains;
  readonly snapshots: { readonly stateCheck: StateCheck; readonly receiver: SnapshotReceiver };
}

export async function answerRequest(
  { parts, switches, appliedLogId, forwarder, diskRoom, drains, snapshots }: RequestAnswerers,
  from: NodeId,
  request: PeerRequest,
  signal: AbortSignal,
): Promise<PeerResponse> {
  if (request.type === 'call' && request.call === APPLY_TIME) {
    return switches.mayLead ? answerApplyTime(parts.observer, appliedLogId) : { type: 'noted' };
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
      return drains.onAsked(from);
    default:
      return await forwarder.answer(from, request, signal);
  }
}
