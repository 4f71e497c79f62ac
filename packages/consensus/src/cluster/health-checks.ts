/** Notices a follower whose state is old. By time, not by entries: under load, thousands are always on their way. */

import { PeerRefusedError } from '../base/errors.ts';
import { Lag } from '../base/lag.ts';
import type { ConsensusConfig } from '../config.ts';
import type { Effect } from '../core/effect.ts';
import type { NodeId } from '../core/ids.ts';
import { voterIds } from '../core/membership/membership.ts';
import { CLOCK_TOLERANCE_MS } from '../core/role/log-time.ts';
import type { NodeContext } from '../engine/context.ts';
import type { Group } from '../engine/group.ts';
import type { RuntimeParts } from '../engine/runtime-parts.ts';
import type { Switches } from '../engine/switches.ts';
import type { Clock } from '../ports/clock.ts';
import type { Forwarder } from '../rpc/forwarder.ts';
import type { Events } from '../telemetry/events.ts';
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

/** Notices a disk that keeps writes waiting most of the time. One slow write is only an event. */

export interface SlowDiskParts extends Pick<RuntimeParts, 'nodeId' | 'clock' | 'config'> {
  readonly health: Pick<Health, 'state' | 'withdraw'>;
  readonly oldestWriteMs: () => number | null;
}

const PATIENCE_MS = 5000;

export class SlowDisk {
  readonly #parts: SlowDiskParts;
  /** Grows while a write is overdue, and shrinks while none is. */
  #slowMs = 0;

  constructor(parts: SlowDiskParts) {
    this.#parts = parts;
  }

  /** Once in a heartbeat interval. */
  look(): void {
    const { nodeId, clock, config, health, oldestWriteMs } = this.#parts;
    const { heartbeatIntervalMs: intervalMs } = config;
    const isSlow = clock.nowMs() - (oldestWriteMs() ?? Number.POSITIVE_INFINITY) > intervalMs;
    this.#slowMs = isSlow ? Math.min(PATIENCE_MS, this.#slowMs + intervalMs) : Math.max(0, this.#slowMs - intervalMs);
    if (this.#slowMs === PATIENCE_MS) {
      const advice = 'give it a disk of its own, or a faster one';
      health.state('DISK_SLOW', `node ${nodeId} takes more than ${intervalMs} ms to write its log: ${advice}`);
    } else if (this.#slowMs === 0) {
      health.withdraw('DISK_SLOW');
    }
  }
}

/**
 * Notices a log that gets nowhere while the node looks well: that of a leader with a quorum, whose writes never end, and
 * that of a follower that receives heartbeats but no entries.
 */

export interface StalledLogParts {
  readonly clock: Clock;
  readonly config: Pick<ConsensusConfig, 'electionTimeoutMaxMs' | 'rpcTimeoutMs'>;
  readonly group: Group;
  readonly health: Pick<Health, 'state' | 'withdraw'>;
  /** Why something that was sent to a peer did not get there, the last time. */
  readonly lastSendError: (peer: NodeId) => string | null;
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
    const { group, lastSendError } = this.#parts;
    const { nodeId, membership, durableIndex } = group.status;
    const known = group.core.peers();
    const behind = voterIds(membership.membership).filter((id) =>
      id === nodeId ? durableIndex < index : (known.get(id)?.matchIndex ?? 0) < index,
    );
    const losses = behind.flatMap((id) => lastSendError(id) ?? []);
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

/** Notices a follower that hears its leader, but can't call it: each node has connections of its own. */

export interface LeaderConnectionCheckDeps extends Pick<RuntimeParts, 'nodeId' | 'clock' | 'config'> {
  readonly group: Group;
  readonly forwarder: Pick<Forwarder, 'unreached' | 'call'>;
  readonly health: Pick<Health, 'state' | 'withdraw'>;
}

export class LeaderConnectionCheck {
  readonly #parts: LeaderConnectionCheckDeps;
  #isTrying = false;

  constructor(parts: LeaderConnectionCheckDeps) {
    this.#parts = parts;
  }

  look(): void {
    const { nodeId, clock, config, group, forwarder, health } = this.#parts;
    const { unreached } = forwarder;
    const isHeard = clock.nowMs() - group.status.electionResetMs <= config.electionTimeoutMaxMs;
    if (unreached === null || !isHeard) {
      health.withdraw('LEADER_UNREACHABLE');
      return;
    }
    // Until then it may be a leader that has died, and is about to be replaced.
    const patienceMs = 2 * config.electionTimeoutMaxMs;
    if (unreached.lastMs - unreached.firstMs > patienceMs) {
      const message = `node ${nodeId} hears its leader, but can't call it at ${unreached.addr}: check that address and firewalls`;
      health.state('LEADER_UNREACHABLE', message);
    }
    // A node that is not ready gets no calls that would show when it is over.
    if (!this.#isTrying && clock.nowMs() - unreached.firstMs > patienceMs) {
      void this.#try();
    }
  }

  async #try(): Promise<void> {
    const { forwarder, config } = this.#parts;
    this.#isTrying = true;
    // The forwarder notes what came of it.
    await forwarder.call('readIndex', {}, { timeoutMs: config.rpcTimeoutMs }).catch(() => undefined);
    this.#isTrying = false;
  }
}

/** Reports the two conditions in which the core withholds something until it is safe, or an operator accepts the risk. */

type Dependencies = Pick<NodeContext, 'nodeId' | 'clock' | 'group' | 'health'>;

export function checkLossMark({ nodeId, group, health }: Dependencies): void {
  if (group.status.lostUpTo === null) {
    health.withdraw('LOG_INCOMPLETE');
    return;
  }
  health.state(
    'LOG_INCOMPLETE',
    `node ${nodeId} may have lost entries that it acknowledged. It recovers them from a leader, but electing one may ` +
      'require all voters to be running. If a voter is permanently lost, or this is the only one, run `zlayer-consensus accept-log-loss` ' +
      'against this node; that can lose the latest writes',
  );
}

export function checkClockSkew({ nodeId, clock, group, health }: Dependencies): void {
  const { heldClockJumpMs } = group.core;
  const skewMs = group.core.clockSkewMs({ nowMs: clock.nowMs(), wallMs: clock.wallMs() });
  // The messages have no exact figure, because each new message is logged. The metric has it.
  if (heldClockJumpMs !== 0) {
    health.state(
      'CLOCK_SKEW',
      `the voters' wall clocks jumped ${heldClockJumpMs > 0 ? 'forward' : 'back'} by more than ${CLOCK_TOLERANCE_MS} ms, and ` +
        'timeMs has not followed: correct the clocks, or run `zlayer-consensus accept-clock-jump` if they are right',
    );
  } else if (Math.abs(skewMs) > CLOCK_TOLERANCE_MS) {
    health.state(
      'CLOCK_SKEW',
      `timeMs is more than ${CLOCK_TOLERANCE_MS} ms ${skewMs > 0 ? 'ahead of' : 'behind'} the wall clock of node ${nodeId}: ` +
        "check this node's clock and the leader's health",
    );
  } else {
    health.withdraw('CLOCK_SKEW');
  }
}

/** What a node does when its leader contradicts what is committed: it takes nothing of it, and says so. */

export interface DivergedLogParts extends Pick<RuntimeParts, 'nodeId' | 'observer'> {
  readonly health: Health;
  readonly switches: Switches;
}

/** Stands until the process ends: what is committed does not change any more, so nothing can make it good here. */
export function reportDivergedLog(
  { nodeId, observer, health, switches }: DivergedLogParts,
  { by, committed, received }: Extract<Effect, { type: 'committed-contradicted' }>,
): void {
  observer.count('append.contradicted', 1);
  const message =
    `node ${by} leads and sent the entry ${received.term}:${received.index}, but on node ${nodeId} the entry ` +
    `${committed.term}:${committed.index} is committed there: storage has lost or replaced data. Node ${nodeId} may have ` +
    'the only copy of acknowledged writes, even if all other nodes agree. Keep its data directory, and see ' +
    '"Diverged logs" in docs/operations/backup-and-recovery.md';
  health.state('LOG_DIVERGED', message);
  switches.forbidLeading('LOG_DIVERGED');
}

/** Tells of nodes that claim to lead a term which another one leads. */

type RejectedClaim = Extract<Effect, { type: 'claim-rejected' }>;

export interface RejectedClaimsDeps extends Pick<RuntimeParts, 'nodeId' | 'observer'> {
  readonly events: Events;
}

export class RejectedClaims {
  readonly #parts: RejectedClaimsDeps;
  #last: RejectedClaim | null = null;

  constructor(parts: RejectedClaimsDeps) {
    this.#parts = parts;
  }

  /** Each is counted. A claim that is repeated, as leaders do with every heartbeat, is told of once. */
  report(claim: RejectedClaim): void {
    const { nodeId, observer, events } = this.#parts;
    const { by, leaderId, term } = claim;
    observer.count('claim.refused', 1);
    const isRepeated = this.#last?.by === by && this.#last.term === term;
    this.#last = claim;
    if (isRepeated) {
      return;
    }
    const error = new PeerRefusedError(
      'node',
      `node ${by} claims to lead term ${term}, which node ${leaderId} leads: node ${nodeId} knows no voter ${by} and takes ` +
        `nothing of it. Find out what runs as node ${by}, and stop it`,
    );
    events.emit({ type: 'peer-refused', peer: by, error });
  }
}
