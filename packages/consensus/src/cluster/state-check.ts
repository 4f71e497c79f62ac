/**
 * Finds a node whose state is not that of the others, although it applied the same entries: an `apply` that depends on
 * more than its arguments, a release of Node.js that computes differently, damaged memory.
 *
 * All nodes build snapshots after the same entries. Each tells the leader the checksum of what it wrote, and asks again
 * until a majority is known to agree on one. A node that stands against that majority is not ready, sends no snapshot,
 * hands over if it leads, and has its state replaced by the leader's. Without a majority nobody can say who is right:
 * that is an event, and changes nothing.
 */

import { withTimeout } from '../base/deadline.ts';
import {
  compareLogIds,
  isSameLogId,
  type LogId,
  type LogIndex,
  NO_LOG_ID,
  type NodeId,
  type Term,
} from '../core/ids.ts';
import type { Membership, StoredMembership } from '../core/membership/membership.ts';
import { isQuorum } from '../core/quorum.ts';
import type { Group } from '../engine/group.ts';
import type { RuntimeParts } from '../engine/runtime-parts.ts';
import type { TimerHandle } from '../ports/clock.ts';
import type { PeerConnection } from '../ports/network.ts';
import type { StateChecksum } from '../ports/state-machine.ts';
import { callPeer, type RequestOf, type ResponseOf } from '../rpc/methods.ts';
import type { SnapshotSender } from '../snapshot/snapshot-sender.ts';
import type { Events } from '../telemetry/events.ts';
import type { Health } from '../telemetry/health.ts';

/** Whose state is right, if anybody can tell. */

export interface Comparison {
  /** What more than half of the voters have, and of all who were compared; at least two. `null` when nothing is. */
  readonly majority: StateChecksum | null;
  /** The checksums after that entry, if they are not all the same. */
  readonly differing: ReadonlyMap<NodeId, string>;
}

/** Only what was computed in the same way is compared: releases may differ in that while a cluster is upgraded. */
export function findMajority(
  known: ReadonlyMap<NodeId, StateChecksum>,
  at: LogId,
  { configs, nodes }: Membership,
): Comparison {
  const compared = [...known].filter(([id, checksum]) => nodes.has(id) && isSameLogId(checksum.at, at));
  let majority: StateChecksum | null = null;
  const differing = new Map<NodeId, string>();
  for (const [id, checksum] of compared) {
    const comparable = compared.filter(([, other]) => other.method === checksum.method);
    const agreeing = comparable.filter(([, other]) => other.value === checksum.value).map(([agreed]) => agreed);
    if (agreeing.length < comparable.length) {
      differing.set(id, checksum.value);
    }
    if (areEnough(agreeing, configs) && 2 * agreeing.length > compared.length) {
      majority = checksum;
    }
  }
  return { majority, differing };
}

/** Could the other members be a majority? Those that know their state to be wrong take no part in a comparison. */
export function canAgreeWithout(isWrong: (id: NodeId) => boolean, { configs, nodes }: Membership): boolean {
  const others = [...nodes.keys()].filter((id) => !isWrong(id));
  return areEnough(others, configs);
}

/** Must this node have been in the majority that `wrong` stood against after entry `at`? With three voters it must. */
export function wasNeeded(
  { nodeId, wrong, at }: { readonly nodeId: NodeId; readonly wrong: NodeId; readonly at: LogId },
  { logId, membership }: StoredMembership,
): boolean {
  return logId.index <= at.index && !canAgreeWithout((id) => id === nodeId || id === wrong, membership);
}

function areEnough(agreeing: readonly NodeId[], configs: Membership['configs']): boolean {
  return agreeing.length >= 2 && isQuorum(configs, (id) => agreeing.includes(id));
}

export interface StateCheckParts
  extends Pick<RuntimeParts, 'nodeId' | 'timers' | 'config' | 'snapshotStore' | 'stateMachine'> {
  readonly group: Group;
  readonly events: Events;
  readonly health: Health;
  readonly sender: () => SnapshotSender;
  readonly connection: (peer: NodeId) => PeerConnection | null;
  readonly stopSignal: AbortSignal;
}

export class StateCheck {
  readonly #parts: StateCheckParts;
  /** The newest one of each member, as far as this node was told while it led, and its own. */
  readonly #known = new Map<NodeId, StateChecksum>();
  /** Whoever asks before there is a majority hears of it with its next question, which is about a newer snapshot. */
  #lastMajority: StateChecksum | null = null;
  #ownBefore: StateChecksum | undefined;
  /** Members that said their state is wrong, and in which of this node's terms as leader. */
  readonly #wanting = new Map<NodeId, Term>();
  /** The last position at which this node was part of the majority. */
  #agreedAt: LogId = NO_LOG_ID;
  /** What the majority had where this node had something else. */
  #wrongSince: StateChecksum | null = null;
  /** The last difference that was told, and of how many nodes. */
  #told: { readonly index: LogIndex; readonly nodes: number } = { index: 0, nodes: 0 };
  /** The last snapshot that was read for its checksum. */
  #recalledId: string | null = null;
  #timer: TimerHandle | null = null;

  constructor(parts: StateCheckParts) {
    this.#parts = parts;
  }

  get #isWrong(): boolean {
    return this.#wrongSince !== null;
  }

  /** A snapshot was built after an entry after which all nodes build one. */
  onBuilt(own: StateChecksum): void {
    this.#ownBefore = this.#known.get(this.#parts.nodeId);
    this.#known.set(this.#parts.nodeId, own);
    this.#goOn();
  }

  /** The state was replaced by that of a leader. */
  onReplaced(): void {
    this.#known.delete(this.#parts.nodeId);
    this.#ownBefore = undefined;
    if (this.#wrongSince === null) {
      return;
    }
    this.#wrongSince = null;
    this.#parts.group.applyQueue.isStateWrong = false;
    this.#parts.health.withdraw('STATE_DIVERGED');
  }

  /** Another member asks this node, as leader. */
  answer(from: NodeId, request: RequestOf<'compareState'>): ResponseOf<'compareState'> {
    const { group, sender } = this.#parts;
    const { role, term } = group.status;
    if (role !== 'leader') {
      return { majority: null };
    }
    if (request.isDiverged) {
      this.#wanting.set(from, term);
      if (this.#mayGiveState(from, request.checksum)) {
        sender().sendState(from, term);
      } else {
        // It asks again, and if the snapshot can't be read the next comparison tells.
        this.#recall(request.checksum).catch(() => undefined);
      }
      return { majority: null };
    }
    this.#wanting.delete(from);
    this.#known.set(from, request.checksum);
    const majority = this.#majorityAt(request.checksum.at);
    const own = this.#known.get(this.#parts.nodeId);
    if (majority !== null && own !== undefined) {
      this.#judge(own, majority);
    }
    return { majority: majority ?? this.#lastMajority };
  }

  stop(): void {
    this.#timer?.cancel();
  }

  /** Asks the leader, and again after a while, until nothing is open. */
  #goOn(): void {
    this.stop();
    const { timers, config, stopSignal } = this.#parts;
    if (stopSignal.aborted || !this.#isOpen()) {
      return;
    }
    this.#timer = timers.setTimer(config.electionTimeoutMaxMs, () => this.#goOn());
    // Nobody answers, or not in time: the timer is set already.
    this.#ask().catch(() => undefined);
  }

  #isOpen(): boolean {
    const own = this.#known.get(this.#parts.nodeId);
    return this.#isWrong || (own !== undefined && compareLogIds(own.at, this.#agreedAt) > 0);
  }

  async #ask(): Promise<void> {
    const { nodeId, group, timers, config, connection, stopSignal } = this.#parts;
    const { leaderId } = group.status;
    const own = this.#known.get(nodeId);
    const timeoutMs = config.rpcTimeoutMs;
    if (leaderId === nodeId) {
      if (this.#isWrong) {
        await group.changes.transfer(null, { timeoutMs, signal: stopSignal });
      } else if (own !== undefined) {
        this.#judge(own, this.#majorityAt(own.at));
      }
      return;
    }
    const line = leaderId === null ? null : connection(leaderId);
    const checksum = this.#wrongSince ?? own;
    if (line === null || checksum === undefined) {
      return;
    }
    await withTimeout(timers, { timeoutMs, signal: stopSignal }, async (signal) => {
      const request = { checksum, isDiverged: this.#isWrong };
      const { majority } = await callPeer(line, 'compareState', request, { signal, timeoutMs });
      this.#judge(checksum, majority);
      this.#judge(this.#ownBefore ?? checksum, majority);
    });
  }

  /** `own` may be older than what this node has by now: what was true of it then is still worth knowing. */
  #judge(own: StateChecksum, majority: StateChecksum | null): void {
    if (majority === null || this.#isWrong || !isSameLogId(own.at, majority.at) || own.method !== majority.method) {
      return;
    }
    if (own.value === majority.value) {
      if (compareLogIds(own.at, this.#agreedAt) > 0) {
        this.#agreedAt = own.at;
      }
      return;
    }
    this.#wrongSince = majority;
    const { nodeId, group, health } = this.#parts;
    group.applyQueue.isStateWrong = true;
    const message =
      `the state of node ${nodeId} after entry ${textOf(own.at)} is not that of a majority (${own.value} instead of ` +
      `${majority.value}); it ${this.#agreedAt.index === 0 ? 'was never compared before' : `still was after ${textOf(this.#agreedAt)}`}. ` +
      'It is being replaced by that of the leader. Look for what apply uses besides its arguments, and for different ' +
      'releases of Node.js or of your program';
    health.state('STATE_DIVERGED', message);
    this.#goOn();
  }

  /**
   * Has this node been part of the majority there, or after it? A restart forgets that, but it may have been needed
   * for one. Where no majority is left for the next comparison, a state that may be right is better than a wrong one.
   */
  #mayGiveState(wrong: NodeId, { at, method, value }: StateChecksum): boolean {
    if (this.#isWrong) {
      return false;
    }
    if (compareLogIds(this.#agreedAt, at) >= 0) {
      return true;
    }
    const { nodeId, term, membership } = this.#parts.group.status;
    const own = this.#known.get(nodeId);
    if (own !== undefined && isSameLogId(own.at, at) && own.method === method) {
      // Remembered for others, whose states went wrong earlier: the majority may not be heard again.
      this.#agreedAt = own.value === value ? at : this.#agreedAt;
      return own.value === value;
    }
    const isWanting = (id: NodeId): boolean => this.#wanting.get(id) === term;
    return wasNeeded({ nodeId, wrong, at }, membership) || !canAgreeWithout(isWanting, membership.membership);
  }

  /** The stored snapshot may still show that this node was right. It never shows the opposite: another may have built it. */
  async #recall({ at, method, value }: StateChecksum): Promise<void> {
    const { snapshotStore, stateMachine } = this.#parts;
    const reader = await snapshotStore.latest();
    try {
      if (reader === null || !isSameLogId(reader.snapshot.meta.lastLogId, at)) {
        return;
      }
      const { meta, codecId } = reader.snapshot;
      if (meta.id === this.#recalledId) {
        return;
      }
      this.#recalledId = meta.id;
      const own = await stateMachine.checksumOf?.(codecId, reader.chunks(0));
      if (own?.method === method && own.value === value && compareLogIds(at, this.#agreedAt) > 0) {
        this.#agreedAt = at;
      }
    } finally {
      await reader?.close();
    }
  }

  #majorityAt(at: LogId): StateChecksum | null {
    const { group, events } = this.#parts;
    const { membership } = group.status.membership;
    const { majority, differing } = findMajority(this.#known, at, membership);
    const { index, nodes } = this.#told;
    if (at.index > index ? differing.size > 0 : at.index === index && differing.size > nodes) {
      this.#told = { index: at.index, nodes: differing.size };
      events.emit({ type: 'states-differ', at, checksums: differing });
    }
    this.#lastMajority = majority ?? this.#lastMajority;
    return majority;
  }
}

function textOf({ term, index }: LogId): string {
  return `${term}:${index}`;
}
