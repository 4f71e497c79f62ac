/** Notices a follower whose state is old. By time, not by entries: under load, thousands are always on their way. */
import type { Group } from '../../group/group.ts';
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
  /** What was known to be committed at some time, until it is applied. */
  #goal = { index: 0, sinceMs: 0 };
  #hasHeard = false;

  constructor(parts: CatchingUpParts) {
    this.#parts = parts;
  }

  look(): void {
    const { clock, config, group, health } = this.#parts;
    const appliedIndex = group.applyQueue.applied.index;
    const { nodeId, role, committed, leaderCommitIndex } = group.status;
    const index = role === 'leader' ? 0 : Math.max(committed.index, leaderCommitIndex);
    const lag = index - appliedIndex;
    const isReached = appliedIndex >= Math.min(index, this.#goal.index);
    const isLate = clock.nowMs() - this.#goal.sinceMs > config.electionTimeoutMaxMs;
    const isFarAtStart = !this.#hasHeard && lag > START_LAG_MAX;
    if (isFarAtStart || (isLate && !isReached)) {
      const advice = 'wait; if it lasts, its disk, its network or apply is too slow for the writes';
      health.state('CATCHING_UP', `node ${nodeId} is catching up with its leader: ${advice}`);
    } else if (lag <= 0 || (isReached && !isLate)) {
      health.withdraw('CATCHING_UP');
    }
    this.#hasHeard ||= leaderCommitIndex > 0;
    if (isReached || isFarAtStart) {
      this.#goal = { index, sinceMs: clock.nowMs() };
    }
  }
}
