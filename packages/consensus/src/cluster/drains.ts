/**
 * Members that are about to be stopped for a while, as for a new release: each asks its leader, again and again, whether
 * the others can do without it. The leader says yes to as many as the cluster can do without together.
 */

import { withTimeout } from '../base/deadline.ts';
import type { NodeId } from '../core/ids.ts';
import { voterIds } from '../core/membership/membership.ts';
import type { Group } from '../engine/group.ts';
import type { RuntimeParts } from '../engine/runtime-parts.ts';
import type { Switches } from '../engine/switches.ts';
import type { PeerConnection } from '../ports/network.ts';
import { callPeer } from '../rpc/methods.ts';
import type { Health } from '../telemetry/health.ts';
import type { RaftMetrics } from '../telemetry/metrics.ts';
import { canStop, takesPart } from './cluster-view.ts';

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
  /** A leader has said that this node may be stopped. That can't be taken back: whoever stops it has been told. */
  #isGranted = false;
  #asked: { readonly leaderId: NodeId; readonly atMs: number } | null = null;

  constructor(parts: DrainsParts) {
    this.#parts = parts;
  }

  /** Members that may be stopped at any moment, as far as this node knows as leader. It may be one of them. */
  get granted(): readonly NodeId[] {
    const { nodeId, clock, group } = this.#parts;
    const nowMs = clock.nowMs();
    const others = [...this.#asking].filter(([, { isGranted, untilMs }]) => isGranted && untilMs > nowMs);
    return [...others.map(([id]) => id), ...(this.#isGranted && group.core.isLeader ? [nodeId] : [])];
  }

  /**
   * This node's successor: the voter that is furthest, of those that stay. `null` while the others can't do
   * without this node, or all of them wait for their own stop: one of these must be stopped and started before.
   */
  successor(): NodeId | null {
    return this.#maySpare(this.#parts.nodeId) ? this.#furthestThatStays() : null;
  }

  /** For a leader that hands over in any case; `null` leaves the choice to the core, which knows of no drains. */
  preferredSuccessor(): NodeId | null {
    return [...this.#asking.keys()].every((id) => this.#stays(id)) ? null : this.#furthestThatStays();
  }

  /** A leader said that this node may be stopped. */
  get isSafe(): boolean {
    return this.#isGranted;
  }

  /** From now on this node is not ready. */
  announce(): void {
    const { nodeId, health } = this.#parts;
    health.state('DRAINING', `node ${nodeId} gets ready to be stopped: restart its process once it may be`);
  }

  /** This node, which does not lead, asks whether it may stop, and leads only if no other one does. */
  begin(): void {
    this.#isDraining = true;
    this.#parts.switches.forbidLeading('DRAINING');
    this.look();
  }

  /** It goes on as before. Only until it may be stopped. */
  cancel(): void {
    this.#isDraining = false;
    this.#asked = null;
    this.#parts.switches.allowLeading('DRAINING');
    this.#parts.health.withdraw('DRAINING');
  }

  /** To be called again and again. */
  look(): void {
    this.#noteOffice();
    if (!this.#isDraining) {
      return;
    }
    const { nodeId, group, clock, config, switches } = this.#parts;
    const { leaderId, electionResetMs } = group.status;
    const nowMs = clock.nowMs();
    if (leaderId === nodeId) {
      this.#handBack();
    } else if (nowMs - electionResetMs > 2 * config.electionTimeoutMaxMs) {
      // Nobody leads. Its log may be the only one that a majority can vote for.
      switches.allowLeading('DRAINING');
    } else if (leaderId !== null) {
      switches.forbidLeading('DRAINING');
      this.#askIfDue(leaderId, nowMs);
    }
  }

  /** Another member asks this node, as leader. If it may be stopped, no member that is needed in its absence may be. */
  onAsked(from: NodeId, wasGranted: boolean): boolean {
    const { clock, config } = this.#parts;
    this.#noteOffice();
    const isGranted = wasGranted || this.granted.includes(from) || this.#maySpare(from);
    // One that is stopped is silent for long enough before this ends.
    const untilMs = clock.nowMs() + config.electionTimeoutMinMs + config.electionTimeoutMaxMs;
    this.#asking.set(from, { isGranted, untilMs });
    return isGranted;
  }

  /** It leads after all. Until it may be stopped, the call of `drain` hands over. */
  #handBack(): void {
    const { group, config } = this.#parts;
    const successor = this.#isGranted && !group.status.isTransferring ? this.successor() : null;
    if (successor !== null) {
      // The next look sees what came of it.
      group.changes.transfer(successor, { timeoutMs: config.electionTimeoutMaxMs }).catch(() => undefined);
    }
  }

  #askIfDue(leaderId: NodeId, nowMs: number): void {
    const { group, config, connection } = this.#parts;
    const pauseMs = this.#isGranted ? config.electionTimeoutMinMs / 2 : config.heartbeatIntervalMs;
    const line = connection(leaderId);
    if (line === null || (this.#asked?.leaderId === leaderId && nowMs - this.#asked.atMs < pauseMs)) {
      return;
    }
    this.#asked = { leaderId, atMs: nowMs };
    // What does not arrive is asked again soon.
    this.#ask(line).then(
      (isSafe) => {
        this.#isGranted ||= isSafe && this.#isDraining && group.status.leaderId === leaderId;
      },
      () => undefined,
    );
  }

  #stays(id: NodeId): boolean {
    return (this.#asking.get(id)?.untilMs ?? 0) <= this.#parts.clock.nowMs();
  }

  #furthestThatStays(): NodeId | null {
    const { nodeId, config, metrics } = this.#parts;
    const picture = metrics();
    const matchOf = (id: NodeId): number => picture.replication?.get(id)?.matchIndex ?? 0;
    const voters = voterIds(picture.membership.membership);
    const able = voters.filter((id) => id !== nodeId && this.#stays(id) && takesPart(picture, config, id));
    return able.sort((a, b) => matchOf(b) - matchOf(a))[0] ?? null;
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
    return await withTimeout(timers, { timeoutMs, signal: stopSignal }, async (signal) => {
      return (await callPeer(line, 'requestStop', { wasGranted: this.#isGranted }, { signal, timeoutMs })).isGranted;
    });
  }
}
