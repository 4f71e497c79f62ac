/** Why a node should get no traffic now, and what to do about it. */
import type { ConsensusError } from '../base/errors.ts';
import type { Group } from '../engine/group.ts';
import { noClusterError } from '../engine/group.ts';
import type { RuntimeParts } from '../engine/runtime-parts.ts';
import type { Events } from './events.ts';
import { HEALTH_WARNINGS, type HealthCode, type HealthReason, type NodeHealth } from './health-reason.ts';

export interface HealthParts extends Pick<RuntimeParts, 'nodeId' | 'clock' | 'config'> {
  readonly events: Events;
  readonly group: Group;
  readonly stopped: () => ConsensusError | null;
}

/**
 * Any part of the runtime that finds a reason calls `state`, and `withdraw` when it is gone; the first is logged, and
 * both are events. What the core shows at any moment needs neither: it is looked up in `#current`.
 */
export class Health {
  readonly #parts: HealthParts;
  readonly #stated = new Map<HealthCode, HealthReason>();

  constructor(parts: HealthParts) {
    this.#parts = parts;
  }

  /** The node is not ready until `withdraw`, unless it is a warning. Stating the same again does nothing; another message takes its place. */
  state(code: HealthCode, message: string): void {
    if (this.#stated.get(code)?.message === message) {
      return;
    }
    const reason = Object.freeze({ code, message });
    this.#stated.set(code, reason);
    this.#parts.events.emit({ type: 'reason-stated', reason });
  }

  withdraw(code: HealthCode): void {
    if (this.#stated.delete(code)) {
      this.#parts.events.emit({ type: 'reason-withdrawn', code });
    }
  }

  read(): NodeHealth {
    const current = this.#current();
    // Listed last, because a stated reason may explain why the node is behind.
    const behind = current === null && !this.#stated.has('CATCHING_UP') ? this.#notCaughtUp() : null;
    const reasons = [current, ...this.#stated.values(), behind].filter((reason) => reason !== null);
    return { ready: reasons.every(({ code }) => HEALTH_WARNINGS.has(code)), reasons };
  }

  /** Each of them implies those after it, so the first is enough. */
  #current(): HealthReason | null {
    const { nodeId, group, stopped } = this.#parts;
    const error = stopped();
    if (error !== null) {
      const isFatal = error.code === 'FATAL';
      const advice = isFatal ? 'remove the cause, then start the process again' : 'start it again to use it';
      return { code: isFatal ? 'FATAL' : 'STOPPED', message: `${error.message}: ${advice}` };
    }
    const noCluster = noClusterError(group);
    if (noCluster !== null) {
      return { code: 'NO_CLUSTER', message: noCluster.message };
    }
    const { nodes } = group.status.membership.membership;
    if (!nodes.has(nodeId)) {
      const members = [...nodes.keys()].join(', ');
      const advice = 'if it is being added, wait until it has caught up; if it was removed, stop its process';
      return {
        code: 'NOT_MEMBER',
        message: `node ${nodeId} is not among the members it knows (${members}): ${advice}`,
      };
    }
    return this.#leaderless();
  }

  /**
   * A node must reach the commit index that its leader had when they made contact; `CatchingUp` detects later lag. A new
   * leader's commit index may itself be out of date, so the node must also have applied an entry of its term (§8).
   */
  #notCaughtUp(): HealthReason | null {
    const { nodeId, group } = this.#parts;
    const { role, term, catchUpIndex } = group.status;
    const { applied } = group.applyQueue;
    const hasReached = role === 'leader' || (catchUpIndex !== null && applied.index >= catchUpIndex);
    return hasReached && applied.term >= term ? null : { code: 'CATCHING_UP', message: catchingUpMessage(nodeId) };
  }

  /** A leader counts for as long as it may stay one without hearing from anybody. */
  #leaderless(): HealthReason | null {
    const { nodeId, group, clock, config } = this.#parts;
    const { role, leaderId, electionResetMs } = group.status;
    const nowMs = clock.nowMs();
    const contactMs = role === 'leader' ? (group.core.quorumContactMs(nowMs) ?? nowMs) : electionResetMs;
    if (leaderId !== null && nowMs - contactMs <= config.electionTimeoutMaxMs) {
      return null;
    }
    const advice = 'wait for an election; if it lasts, check that a majority of the voters runs and can be reached';
    return { code: 'NO_LEADER', message: `node ${nodeId} knows no leader with a quorum: ${advice}` };
  }
}

export function catchingUpMessage(nodeId: number): string {
  const advice = 'wait; if it lasts, its disk, its network or apply is too slow for the writes';
  return `node ${nodeId} is catching up with its leader: ${advice}`;
}
