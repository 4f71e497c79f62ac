/** Notices a follower whose state is old. By time, not by entries: under load, thousands are always on their way. */

import { Lag } from '../base/lag.ts';
import type { Group } from '../engine/group.ts';
import type { RuntimeParts } from '../engine/runtime-parts.ts';
import { catchingUpMessage, type Health } from '../telemetry/health.ts';

export interface CatchingUpParts extends Pick<RuntimeParts, 'clock' | 'config'> {
  readonly group: Group;
  readonly health: Pick<Health, 'state' | 'withdraw'>;
}

export class CatchingUp {
  readonly #parts: CatchingUpParts;
  readonly #lag = new Lag();

  constructor(parts: CatchingUpParts) {
    this.#parts = parts;
  }

  look(): void {
    const { clock, config, group, health } = this.#parts;
    const appliedIndex = group.applyQueue.applied.index;
    const { nodeId, role, committed, leaderCommitIndex } = group.status;
    const index = role === 'leader' ? 0 : Math.max(committed.index, leaderCommitIndex);
    const nowMs = clock.nowMs();
    this.#lag.note(nowMs, appliedIndex, index);
    if (this.#lag.ageMs(nowMs) > config.electionTimeoutMaxMs) {
      health.state('CATCHING_UP', catchingUpMessage(nodeId));
    } else {
      health.withdraw('CATCHING_UP');
    }
  }
}
