/**
 * A leader whose disk is slower than those of a majority. Others commit without it, but what it applies only once it has
 * it itself, and answers then, waits. When that lasts, the voter that is furthest takes over.
 */
import type { ConsensusConfig } from '../../config.ts';
import type { LogIndex, NodeId } from '../../core/ids.ts';
import type { Group } from '../../group/group.ts';
import type { Clock } from '../../ports/clock.ts';
import type { Events } from '../report/events.ts';

export interface SlowLeaderParts {
  readonly clock: Clock;
  readonly config: Pick<ConsensusConfig, 'electionTimeoutMaxMs'>;
  readonly group: Group;
  readonly events: Pick<Events, 'emit'>;
  /** `null` for the voter that is furthest. */
  readonly successor: () => NodeId | null;
}

/** It is slow for so many election timeouts before it hands over: a change of leader costs more than a busy moment. */
const PATIENCE = 10;

export class SlowLeader {
  readonly #parts: SlowLeaderParts;
  /** What was committed at the last look. */
  #committedIndex: LogIndex = 0;
  #sinceMs: number | null = null;

  constructor(parts: SlowLeaderParts) {
    this.#parts = parts;
  }

  /** To be called every heartbeat interval. */
  look(): void {
    const { clock, config, group, events } = this.#parts;
    const { role, durableIndex, committed } = group.status;
    const isBehind = role === 'leader' && durableIndex < this.#committedIndex;
    this.#committedIndex = committed.index;
    if (!isBehind) {
      this.#sinceMs = null;
      return;
    }
    const nowMs = clock.nowMs();
    this.#sinceMs ??= nowMs;
    const slowMs = nowMs - this.#sinceMs;
    if (slowMs < PATIENCE * config.electionTimeoutMaxMs) {
      return;
    }
    this.#sinceMs = null;
    events.emit({ type: 'slow', what: 'leader', ms: slowMs });
    // Where nobody can take over, it leads on, and tries again after as long a time.
    group.changes.transfer(this.#parts.successor(), { timeoutMs: config.electionTimeoutMaxMs }).catch(() => undefined);
  }
}
