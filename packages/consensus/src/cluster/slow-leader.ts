/**
 * A leader whose disk is slower than those of a majority. Others commit without it, but what it applies only once it has
 * it itself, and answers then, waits. When that lasts, the voter that is furthest takes over.
 */
import type { ConsensusConfig } from '../config.ts';
import type { LogIndex, NodeId } from '../core/ids.ts';
import type { Group } from '../engine/group.ts';
import type { Events } from '../telemetry/events.ts';

export interface SlowLeaderParts {
  readonly config: Pick<ConsensusConfig, 'heartbeatIntervalMs' | 'electionTimeoutMaxMs'>;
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
  /** How long it has been behind, less half the time it was not: it catches up for moments, when it refuses requests. */
  #slowMs = 0;

  constructor(parts: SlowLeaderParts) {
    this.#parts = parts;
  }

  /** To be called every heartbeat interval. */
  look(): void {
    const { config, group, events } = this.#parts;
    const { role, durableIndex, committed } = group.status;
    const isBehind = durableIndex < this.#committedIndex;
    this.#committedIndex = committed.index;
    const { heartbeatIntervalMs: stepMs, electionTimeoutMaxMs } = config;
    this.#slowMs = role === 'leader' ? Math.max(0, this.#slowMs + (isBehind ? stepMs : -stepMs / 2)) : 0;
    const slowMs = this.#slowMs;
    if (slowMs < PATIENCE * electionTimeoutMaxMs) {
      return;
    }
    this.#slowMs = 0;
    events.emit({ type: 'slow', what: 'leader', ms: slowMs });
    // Where nobody can take over, it leads on, and tries again after as long a time.
    group.changes.transfer(this.#parts.successor(), { timeoutMs: electionTimeoutMaxMs }).catch(() => undefined);
  }
}
