/**
 * Heartbeat rounds prevent elections (§5.2), confirm leadership for reads (thesis §6.4), and carry the commit index.
 */

import { logId, type NodeId } from '../ids.ts';
import type { CoreOptions } from '../options.ts';
import { clusterClockMs } from '../role/log-time.ts';
import type { Core } from '../state.ts';
import type { Leader } from './leader.ts';
import type { Progress } from './progress.ts';

/** Sends a heartbeat to every peer and restarts the heartbeat timer. Returns the round number. */
export function startRound(core: Core, leader: Leader): number {
  leader.reads.preferredPeers = null;
  const { nowMs } = core.time;
  const intervalMs = isIdleReplica(core, leader) ? idleIntervalMs(core.options) : core.options.heartbeatIntervalMs;
  const round = leader.rounds.start(nowMs);
  leader.nextHeartbeatMs = nowMs + intervalMs;
  for (const progress of leader.progress.values()) {
    sendHeartbeat(core, leader, progress);
  }
  return round;
}

/**
 * Returns the interval of an idle replica's heartbeats and checks, which would otherwise take most of a host's time. A
 * third of the election timeout leaves time to repeat a lost heartbeat.
 */
export function idleIntervalMs(options: Pick<CoreOptions, 'heartbeatIntervalMs' | 'electionTimeoutMinMs'>): number {
  return Math.max(options.heartbeatIntervalMs, options.electionTimeoutMinMs / 3);
}

/** True on a replica whose peers all have the whole log, and have responded to the latest round. */
function isIdleReplica({ options, state }: Core, { progress, rounds }: Leader): boolean {
  const isCurrent = (peer: Progress): boolean =>
    peer.matchIndex === state.log.lastIndex && peer.ackedRound === rounds.current;
  return options.canHibernate === true && [...progress.values()].every(isCurrent);
}

/** Starts a round with only `peers`. The heartbeat timer keeps running, so the other peers miss no heartbeat. */
export function startRoundWith(core: Core, leader: Leader, peers: readonly NodeId[]): number {
  const round = leader.rounds.start(core.time.nowMs);
  for (const peer of peers) {
    const progress = leader.progress.get(peer);
    if (progress !== undefined) {
      sendHeartbeat(core, leader, progress);
    }
  }
  return round;
}

/** Sends a heartbeat to each peer that can advance its commit index and has not been sent the index in an append. */
export function sendCommitNotices(core: Core, leader: Leader): void {
  leader.isNoticeDue = false;
  for (const progress of leader.progress.values()) {
    if (!progress.isDeferred && usableCommit(core, progress) > progress.sentCommitIndex) {
      sendHeartbeat(core, leader, progress);
    }
  }
}

/** Caps the commit index at the peer's match index. Otherwise the peer could commit entries that it must truncate. */
export function usableCommit(core: Core, progress: Progress): number {
  return Math.min(core.state.commitIndex, progress.matchIndex);
}

function sendHeartbeat(core: Core, leader: Leader, progress: Progress): void {
  const commitIndex = usableCommit(core, progress);
  progress.sentCommitIndex = Math.max(progress.sentCommitIndex, commitIndex);
  const { epoch, matchIndex, recovery } = progress;
  core.out.send(progress.peer, {
    type: 'heartbeat-request',
    term: leader.term,
    epoch,
    round: leader.rounds.current,
    commitIndex,
    leaderCommitIndex: core.state.commitIndex,
    acknowledged: logId(core.state.log.termAt(matchIndex) ?? 0, matchIndex),
    recovery,
    clusterClockMs: clusterClockMs(core),
  });
}
