/** How the members of a cluster are, and for how long, as its leader sees it. */
import type { ConsensusConfig } from '../config.ts';
import type { LogIndex, NodeId } from '../core/ids.ts';
import type { RaftMetrics } from '../telemetry/metrics.ts';

/** `behind`: it answers, and lacks what the leader had an election timeout ago. */
export type Condition = 'well' | 'behind' | 'silent';

export interface MemberCondition {
  readonly condition: Condition;
  readonly sinceMs: number;
}

export class MemberWatch {
  readonly #conditions = new Map<NodeId, MemberCondition>();
  /** What a leader knows is from its own term. */
  #term = 0;
  /** How long the log was, at two moments that lie an election timeout apart. */
  #marks: readonly { readonly atMs: number; readonly lastIndex: LogIndex }[] = [];

  /** All other members; nobody on a node that does not lead. */
  look(metrics: RaftMetrics, config: ConsensusConfig, nowMs: number): ReadonlyMap<NodeId, MemberCondition> {
    const { currentTerm, replication, lastLogIndex } = metrics;
    if (currentTerm !== this.#term || replication === null) {
      this.#conditions.clear();
      this.#marks = [];
      this.#term = currentTerm;
    }
    if (nowMs - (this.#marks.at(-1)?.atMs ?? Number.NEGATIVE_INFINITY) >= config.electionTimeoutMinMs) {
      this.#marks = [...this.#marks.slice(-1), { atMs: nowMs, lastIndex: lastLogIndex }];
    }
    const neededIndex = this.#marks[0]?.lastIndex ?? lastLogIndex;
    for (const id of this.#conditions.keys()) {
      if (replication?.has(id) !== true) {
        this.#conditions.delete(id);
      }
    }
    for (const [id, { contactAgeMs, matchIndex }] of replication ?? []) {
      const isSilent = contactAgeMs >= config.electionTimeoutMinMs;
      const condition = isSilent ? 'silent' : matchIndex >= neededIndex ? 'well' : 'behind';
      if (this.#conditions.get(id)?.condition !== condition) {
        this.#conditions.set(id, { condition, sinceMs: nowMs });
      }
    }
    return this.#conditions;
  }
}
