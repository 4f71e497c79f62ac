/**
 * Notices a log that gets nowhere while the node looks well: that of a leader with a quorum, whose writes never end, and
 * that of a follower that receives heartbeats but no entries.
 */

import type { ConsensusConfig } from '../config.ts';
import type { NodeId } from '../core/ids.ts';
import { voterIds } from '../core/membership/membership.ts';
import type { Group } from '../engine/group.ts';
import type { Clock } from '../ports/clock.ts';
import type { Health } from '../telemetry/health.ts';

export interface StalledLogParts {
  readonly clock: Clock;
  readonly config: Pick<ConsensusConfig, 'electionTimeoutMaxMs' | 'rpcTimeoutMs'>;
  readonly group: Group;
  readonly health: Pick<Health, 'state' | 'withdraw'>;
  /** Why something that was sent to a peer did not get there, the last time. */
  readonly lossOf: (peer: NodeId) => string | null;
}

export class StalledLog {
  readonly #parts: StalledLogParts;
  /** The first entry that is not committed, and since when it is that. */
  #oldest = { term: 0, index: 0, sinceMs: 0 };
  /** When the leader last knew what this follower holds. */
  #matchedMs: number;

  constructor(parts: StalledLogParts) {
    this.#parts = parts;
    this.#matchedMs = parts.clock.nowMs();
  }

  /** To be called again and again. */
  look(): void {
    const { clock, config, group, health } = this.#parts;
    const { nodeId, role, leaderId, isMatched, committed, last, term } = group.status;
    const nowMs = clock.nowMs();
    const patienceMs = Math.max(config.electionTimeoutMaxMs, config.rpcTimeoutMs);
    if (role === 'leader' || leaderId === null || isMatched) {
      this.#matchedMs = nowMs;
    } else if (nowMs - this.#matchedMs > patienceMs) {
      health.state('LOG_STALLED', unmatched(nodeId, leaderId));
      return;
    }
    const index = committed.index + 1;
    if (role !== 'leader' || index > last.index) {
      this.#oldest = { term: 0, index: 0, sinceMs: nowMs };
      health.withdraw('LOG_STALLED');
      return;
    }
    if (this.#oldest.term !== term || this.#oldest.index !== index) {
      this.#oldest = { term, index, sinceMs: nowMs };
      health.withdraw('LOG_STALLED');
      return;
    }
    if (nowMs - this.#oldest.sinceMs <= patienceMs) {
      return;
    }
    // Without a quorum nothing can move: that is another reason.
    const hasQuorum = nowMs - (group.core.quorumContactMs(nowMs) ?? nowMs) <= config.electionTimeoutMaxMs;
    if (hasQuorum) {
      health.state('LOG_STALLED', this.#explain(index));
    }
  }

  #explain(index: number): string {
    const { group, lossOf } = this.#parts;
    const { nodeId, membership, durableIndex } = group.status;
    const known = group.core.peers();
    const behind = voterIds(membership.membership).filter((id) =>
      id === nodeId ? durableIndex < index : (known.get(id)?.matchIndex ?? 0) < index,
    );
    const losses = behind.flatMap((id) => lossOf(id) ?? []);
    const why = losses.length > 0 ? `the last that was lost: ${losses.join('; ')}` : 'look at their disks';
    return `no write is committed: a majority answers, but nodes ${behind.join(', ')} don't acknowledge entry ${index}; ${why}`;
  }
}

function unmatched(nodeId: number, leaderId: number): string {
  return (
    `node ${nodeId} receives heartbeats but no entries from leader ${leaderId}, so its state is stale: ` +
    `wait if a snapshot is in flight; otherwise check the log messages of node ${leaderId}`
  );
}
