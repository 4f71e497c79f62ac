/** Notices a follower whose state is old. By time, not by entries: under load, thousands are always on their way. */
import type { Group } from '../../group/group.ts';
import { Lag } from '../../group/lag.ts';
import type { Health } from '../report/health.ts';
import type { RuntimeParts } from '../runtime-parts.ts';

export interface CatchingUpParts extends Pick<RuntimeParts, 'clock' | 'config'> {
  readonly group: Group;
  readonly health: Pick<Health, 'state' | 'withdraw'>;
}

/** A node that starts and lacks more entries than this says so at once. */
const START_LAG_MAX = 1000;

export class CatchingUp {
  readonly #parts: CatchingUpParts;
  readonly #lag = new Lag();
  /** What was committed when this node first heard of its leader, if it lacked much of that. */
  #startIndex = 0;
  #hasHeard = false;

  constructor(parts: CatchingUpParts) {
    this.#parts = parts;
  }

  look(): void {
    const { clock, config, group, health } = this.#parts;
    const appliedIndex = group.applyQueue.applied.index;
    const { nodeId, role, committed, leaderCommitIndex } = group.status;
    const index = role === 'leader' ? 0 : Math.max(committed.index, leaderCommitIndex);
    const nowMs = clock.nowMs();
    if (!this.#hasHeard && index - appliedIndex > START_LAG_MAX) {
      this.#startIndex = index;
    }
    this.#hasHeard ||= leaderCommitIndex > 0;
    this.#lag.note(nowMs, appliedIndex, index);
    if (appliedIndex < Math.min(index, this.#startIndex) || this.#lag.ageMs(nowMs) > config.electionTimeoutMaxMs) {
      const advice = 'wait; if it lasts, its disk, its network or apply is too slow for the writes';
      health.state('CATCHING_UP', `node ${nodeId} is catching up with its leader: ${advice}`);
    } else {
      health.withdraw('CATCHING_UP');
    }
  }
}
