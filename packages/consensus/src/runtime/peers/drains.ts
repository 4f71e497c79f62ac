/**
 * Members that are about to be stopped for a while, as for a new release: each asks its leader, again and again, whether
 * the others can do without it. The leader says yes to as many as the cluster can do without together.
 */
import type { NodeId } from '../../core/ids.ts';
import { voterIds } from '../../core/membership/membership.ts';
import type { Group } from '../../group/group.ts';
import type { PeerConnection, PeerResponse } from '../../ports/network.ts';
import { deadlineSignal } from '../deadline-signal.ts';
import type { RaftMetrics } from '../metrics.ts';
import type { Health } from '../report/health.ts';
import type { RuntimeParts } from '../runtime-parts.ts';
import type { Switches } from '../switches.ts';
import { canStop } from './spare-voters.ts';

export interface DrainsParts extends Pick<RuntimeParts, 'nodeId' | 'config' | 'clock' | 'timers'> {
  readonly group: Group;
  readonly health: Health;
  readonly switches: Switches;
  readonly connection: (peer: NodeId) => PeerConnection | null;
  readonly metrics: () => RaftMetrics;
  readonly stopSignal: AbortSignal;
}

interface Asking {
  /** It may be stopped at any moment. */
  readonly isGranted: boolean;
  /** It has given up, or was stopped, unless it asks again before. */
  readonly untilMs: number;
}

export class Drains {
  readonly #parts: DrainsParts;
  /** Those who asked this node, as leader. */
  readonly #asking = new Map<NodeId, Asking>();
  /** Since when this node leads in its term. */
  #office = { term: 0, sinceMs: 0 };
  #isDraining = false;
  /** What the leader said last, and when it was asked. */
  #answer: { readonly leaderId: NodeId; readonly askedMs: number; isSafe: boolean } | null = null;

  constructor(parts: DrainsParts) {
    this.#parts = parts;
  }

  /** Members that may be stopped at any moment, as far as this node, as leader, has said so. */
  get granted(): readonly NodeId[] {
    const nowMs = this.#parts.clock.nowMs();
    return [...this.#asking].filter(([, { isGranted, untilMs }]) => isGranted && untilMs > nowMs).map(([id]) => id);
  }

  /**
   * This node's successor: the voter that is furthest, of those that stay. `null` while the others can't do
   * without this node, or all of them wait for their own stop: one of these must be stopped and started before.
   */
  successor(): NodeId | null {
    const { nodeId, clock, metrics } = this.#parts;
    if (!this.#maySpare(nodeId)) {
      return null;
    }
    const { replication, membership } = metrics();
    const matchOf = (id: NodeId): number => replication?.get(id)?.matchIndex ?? 0;
    const stays = (id: NodeId): boolean => id !== nodeId && (this.#asking.get(id)?.untilMs ?? 0) <= clock.nowMs();
    return (
      voterIds(membership.membership)
        .filter(stays)
        .sort((a, b) => matchOf(b) - matchOf(a))[0] ?? null
    );
  }

  /** The leader that this node knows said that it may be stopped. */
  get isSafe(): boolean {
    return this.#answer?.isSafe === true && this.#answer.leaderId === this.#parts.group.status.leaderId;
  }

  /** From now on this node is not ready. */
  announce(): void {
    const { nodeId, health } = this.#parts;
    health.state('DRAINING', `node ${nodeId} gets ready to be stopped: restart its process once it may be`);
  }

  /** This node, which does not lead, asks whether it may stop, and won't lead. */
  begin(): void {
    this.#isDraining = true;
    this.#parts.switches.forbidLeading('DRAINING');
    this.look();
  }

  /** It goes on as before. */
  cancel(): void {
    this.#isDraining = false;
    this.#answer = null;
    this.#parts.switches.allowLeading('DRAINING');
    this.#parts.health.withdraw('DRAINING');
  }

  /** To be called again and again. */
  look(): void {
    this.#noteOffice();
    const { nodeId, group, clock, config, connection } = this.#parts;
    const { leaderId } = group.status;
    if (!this.#isDraining || leaderId === null || leaderId === nodeId) {
      return;
    }
    const nowMs = clock.nowMs();
    const before = this.#answer?.leaderId === leaderId ? this.#answer : null;
    const pauseMs = before?.isSafe === true ? config.electionTimeoutMinMs / 2 : config.heartbeatIntervalMs;
    const line = connection(leaderId);
    if (line === null || (before !== null && nowMs - before.askedMs < pauseMs)) {
      return;
    }
    const answer = { leaderId, askedMs: nowMs, isSafe: before?.isSafe === true };
    this.#answer = answer;
    // What does not arrive is asked again soon.
    this.#ask(line).then(
      (isSafe) => {
        answer.isSafe = isSafe;
      },
      () => undefined,
    );
  }

  /** Another member asks this node, as leader. */
  onAsked(from: NodeId): PeerResponse {
    return { type: 'drain', isSafe: this.#grant(from) };
  }

  /** May this member be stopped? If so, no member that is needed in its absence may be. */
  #grant(nodeId: NodeId): boolean {
    const { clock, config } = this.#parts;
    const isGranted = this.granted.includes(nodeId) || this.#maySpare(nodeId);
    // One that is stopped is silent for long enough before this ends.
    const untilMs = clock.nowMs() + config.electionTimeoutMinMs + config.electionTimeoutMaxMs;
    this.#asking.set(nodeId, { isGranted, untilMs });
    return isGranted;
  }

  /** Not by a leader that is new: those that asked the one before it have to ask it first. */
  #maySpare(nodeId: NodeId): boolean {
    this.#noteOffice();
    const { group, clock, config, metrics } = this.#parts;
    const isNew = clock.nowMs() - this.#office.sinceMs < config.electionTimeoutMinMs;
    return group.status.role === 'leader' && !isNew && canStop(metrics(), config, nodeId) === true;
  }

  #noteOffice(): void {
    const { group, clock } = this.#parts;
    const { role, term } = group.status;
    if (role === 'leader' && term !== this.#office.term) {
      this.#office = { term, sinceMs: clock.nowMs() };
      this.#asking.clear();
    }
  }

  async #ask(line: PeerConnection): Promise<boolean> {
    const { timers, config, stopSignal } = this.#parts;
    const timeoutMs = config.rpcTimeoutMs;
    const { signal, release } = deadlineSignal(timers, { timeoutMs, signal: stopSignal });
    try {
      const response = await line.request({ type: 'drain', timeoutMs }, { signal });
      return response.type === 'drain' && response.isSafe;
    } finally {
      release();
    }
  }
}
