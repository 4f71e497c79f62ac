/** Keeps the leader's view of its peers in step with the effective membership. */
import type { Core } from '../context.ts';
import type { NodeId } from '../ids.ts';
import type { Leader } from './leader.ts';
import { Progress } from './progress.ts';

/**
 * New members get a fresh epoch. A removed member is replicated to up to the entry that removed it, so that it learns
 * of this and does not campaign, but for at most an election timeout.
 */
export function syncProgress(core: Core, leader: Leader): void {
  const { state, options, time } = core;
  const { effective } = state.membership;
  for (const id of effective.membership.nodes.keys()) {
    if (id === state.nodeId) {
      continue;
    }
    const known = leader.progress.get(id);
    if (known !== undefined && known.removedAt === null) {
      continue;
    }
    startEpoch(core, leader, id);
  }
  for (const [id, progress] of leader.progress) {
    if (effective.membership.nodes.has(id) || progress.removedAt !== null) {
      continue;
    }
    const deadlineMs = time.nowMs + options.electionTimeoutMaxMs;
    progress.removedAt = { index: effective.logId.index, deadlineMs };
  }
}

/**
 * The peer may have lost entries that it acknowledged (see `log-loss.ts`). A new epoch discards its acknowledgements,
 * including those still in flight, and replication starts again with a probe.
 */
export function restartProgress(core: Core, leader: Leader, before: Progress, recoveryId: number): Progress {
  const progress = startEpoch(core, leader, before.peer);
  progress.removedAt = before.removedAt;
  progress.recovery = { id: recoveryId, upTo: core.state.log.lastLogId() };
  core.out.add({ type: 'peer-recovering', peer: before.peer });
  return progress;
}

function startEpoch({ state, options, time }: Core, leader: Leader, peer: NodeId): Progress {
  const nextIndex = state.log.lastIndex + 1;
  const progress = new Progress({ peer, epoch: leader.nextEpoch, nextIndex, nowMs: time.nowMs, limits: options });
  leader.progress.set(peer, progress);
  leader.nextEpoch += 1;
  return progress;
}

/** Forgets removed peers that know of their removal, or had their time. */
export function dropRemoved(core: Core, leader: Leader): void {
  for (const [id, { removedAt, sentCommitIndex }] of leader.progress) {
    if (removedAt === null) {
      continue;
    }
    if (sentCommitIndex >= removedAt.index || core.time.nowMs >= removedAt.deadlineMs) {
      leader.progress.delete(id);
    }
  }
}
