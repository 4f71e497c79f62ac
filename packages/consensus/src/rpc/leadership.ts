/** The leader, as far as a node can tell. */

import { NotLeaderError } from '../base/errors.ts';
import type { NodeId } from '../core/ids.ts';
import type { Runtime } from '../engine/runtime.ts';

/** A leader and where it is. */
export interface LeaderInfo {
  readonly id: NodeId;
  readonly address: string;
}

/** Does this node lead, and has it heard from a quorum within an election timeout? An isolated leader does not. @internal */
export function isLiveLeader(runtime: Runtime): boolean {
  const { clock, config } = runtime.context;
  if (runtime.stopped !== null) {
    return false;
  }
  const nowMs = clock.nowMs();
  const contactMs = runtime.group.core.quorumContactMs(nowMs);
  return contactMs !== null && nowMs - contactMs < config.electionTimeoutMinMs;
}

/** @internal */
export function leaderInfo(runtime: Runtime): LeaderInfo | null {
  if (runtime.stopped !== null) {
    return null;
  }
  const { leaderId, leaderNode } = runtime.leaderHint();
  return leaderId === null || leaderNode === null ? null : { id: leaderId, address: leaderNode.addr };
}

/** Does the core of this node count itself as leader? It knows best whether it may append. @internal */
export function isCoreLeader(runtime: Runtime): boolean {
  return runtime.group.core.isLeader;
}

/** @internal */
export function notLeaderError(runtime: Runtime): NotLeaderError {
  const { nodeId, leaderId, leaderNode } = runtime.leaderHint();
  const error = new NotLeaderError(
    nodeId,
    leaderId === nodeId ? null : leaderId,
    leaderId === nodeId ? null : leaderNode,
  );
  return explained(runtime, error);
}

/** No election helps a node that is no member: it is not told who wins. Other errors stay as they are. @internal */
export function explained<Failure>(runtime: Runtime, error: Failure): Failure | NotLeaderError {
  const { nodeId } = runtime.context;
  if (!(error instanceof NotLeaderError) || error.leaderId !== null) {
    return error;
  }
  const { nodes } = runtime.status.membership.membership;
  if (nodes.size === 0 || nodes.has(nodeId)) {
    return error;
  }
  const members = [...nodes].map(([id, { addr }]) => `node ${id} at ${addr}`).join(', ');
  return new NotLeaderError(nodeId, null, null, `it is no member (removed, or not yet added); ask ${members}`);
}
