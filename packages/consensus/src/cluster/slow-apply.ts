/**
 * A leader that spends most of its time applying what a voter applies in half of that. All answers wait for it, so that
 * voter takes over. Being behind would not tell: under an overload every leader is.
 */

import { withTimeout } from '../base/deadline.ts';
import type { NodeId } from '../core/ids.ts';
import { voterIds } from '../core/membership/membership.ts';
import type { Group } from '../engine/group.ts';
import type { CheckedParts } from '../engine/runtime-parts.ts';
import type { PeerConnection } from '../ports/network.ts';
import { callPeer } from '../rpc/methods.ts';
import type { Events } from '../telemetry/events.ts';
import type { MetricsRegistry } from '../telemetry/metrics-registry.ts';

export interface SlowApplyParts extends Pick<CheckedParts, 'nodeId' | 'clock' | 'timers' | 'config' | 'observer'> {
  readonly group: Group;
  readonly events: Pick<Events, 'emit'>;
  readonly connection: (peer: NodeId) => PeerConnection | null;
}

/** In election timeouts. One busy period makes the leader ask; after the second it compares. */
const PERIOD = 5;

export class SlowApply {
  readonly #parts: SlowApplyParts;
  /** The beginning of this period, and what this node and the voters had spent until then. */
  #sinceMs: number;
  #ownMs = 0;
  #votersMs = new Map<NodeId, number>();

  constructor(parts: SlowApplyParts) {
    this.#parts = parts;
    this.#sinceMs = parts.clock.nowMs();
  }

  /** To be called every heartbeat interval. */
  look(): void {
    const { nodeId, clock, config, observer, group, events } = this.#parts;
    const periodMs = clock.nowMs() - this.#sinceMs;
    if (periodMs < PERIOD * config.electionTimeoutMaxMs) {
      return;
    }
    const busyMs = applyTimeMs(observer) - this.#ownMs;
    const [before, now] = [this.#votersMs, new Map<NodeId, number>()];
    this.#sinceMs += periodMs;
    this.#ownMs += busyMs;
    this.#votersMs = now;
    if (!group.core.isLeader || busyMs < periodMs / 2) {
      return;
    }
    const compare = async (voter: NodeId): Promise<void> => {
      const totalMs = await this.#ask(voter);
      const spentMs = totalMs - (before.get(voter) ?? Number.NaN);
      now.set(voter, totalMs);
      if (spentMs >= 0 && spentMs < busyMs / 2) {
        before.clear();
        events.emit({ type: 'slow', what: 'leader', ms: 2 * periodMs });
        await group.changes.transfer(voter, { timeoutMs: config.electionTimeoutMaxMs });
      }
    };
    for (const voter of voterIds(group.status.membership.membership).filter((id) => id !== nodeId)) {
      // Where nobody answers or takes over, it leads on.
      compare(voter).catch(() => undefined);
    }
  }

  /** `NaN` for a voter that has applied less than this node, or must not lead. */
  async #ask(voter: NodeId): Promise<number> {
    const { timers, config, connection, group } = this.#parts;
    const [ownIndex, timeoutMs] = [group.applyQueue.applied.index, config.rpcTimeoutMs];
    return await withTimeout(timers, { timeoutMs }, async (signal) => {
      const peer = connection(voter);
      const response = peer && (await callPeer(peer, 'applyTime', {}, { signal, timeoutMs }));
      return response !== null && response.appliedIndex >= ownIndex ? (response.totalMs ?? Number.NaN) : Number.NaN;
    });
  }
}

export function applyTimeMs({ durations }: MetricsRegistry): number {
  return durations.get('apply.ms')?.sumMs ?? 0;
}
