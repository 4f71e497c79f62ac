/**
 * Detects a node whose state differs from the others' although it applied the same entries. Typical causes are an
 * `apply` that depends on more than its arguments, a Node.js release that computes differently, and corrupt memory.
 *
 * All nodes build snapshots at the same indexes and include the checksum in their `NodeReport`. The leader responds with
 * the checksum on which a majority agrees. A node that disagrees with the majority is not ready, sends no snapshots,
 * gives up leadership (see `electionPriority`), and has its state replaced by the leader's. Without a majority it is
 * unknown which state is correct, so the leader only emits a `states-differ` event.
 *
 * A leader sends its state only if that is known to match the majority's. Otherwise it transfers leadership to a voter
 * that was part of the majority (see `findRepairingVoter`).
 */

import { callAll } from '../base/call-all.ts';
import type { Environment } from '../base/environment.ts';
import { SnapshotError } from '../base/errors.ts';
import type { SnapshotStore } from '../base/ports/snapshot-store.ts';
import type { StateChecksum } from '../base/ports/state-machine.ts';
import { type NodeReport, RETAINED_CHECKSUMS } from '../codec/rpc/node-report.ts';
import { compareLogIds, isSameLogId, type LogId, type LogIndex, NO_LOG_ID, type NodeId } from '../core/ids.ts';
import type { Membership } from '../core/membership/membership.ts';
import { isQuorum } from '../core/quorum.ts';
import type { ReplicatedState } from '../engine/apply/replicated-state.ts';
import type { Group } from '../engine/group.ts';
import type { Health } from '../engine/health.ts';
import type { SnapshotSender } from '../engine/snapshot/snapshot-sender.ts';
import type { ClusterView } from './cluster-view.ts';

export interface StateCheckDeps {
  readonly group: Group;
  readonly health: Health;
  readonly snapshotStore: SnapshotStore;
  readonly stateMachine: Pick<ReplicatedState, 'checksumOf'>;
}

/** Sends this leader's state to a member whose own has diverged. */
export type StateSender = Pick<SnapshotSender, 'sendState'>;

export class StateCheck {
  readonly #env: Environment;
  readonly #deps: StateCheckDeps;
  readonly #listeners: (() => void)[] = [];
  /** This node's latest checksums, oldest first. */
  #checksums: readonly StateChecksum[] = [];
  /** The latest position at which this node agreed with the majority, since its state was last replaced. */
  #agreedAt: LogId = NO_LOG_ID;
  #divergedFrom: StateChecksum | null = null;
  /** For a member that reported before a majority existed, and whose next report is about a newer snapshot. */
  #lastMajority: StateChecksum | null = null;
  /** The position and node count of the last `states-differ` event. */
  #lastEvent: { readonly index: LogIndex; readonly nodeCount: number } = { index: 0, nodeCount: 0 };
  /** The last stored snapshot that was read in order to recompute its checksum. */
  #verifiedSnapshotId: string | null = null;

  constructor(env: Environment, deps: StateCheckDeps) {
    this.#env = env;
    this.#deps = deps;
  }

  /** See `NodeReport.checksums`. */
  get checksums(): readonly StateChecksum[] {
    return this.#divergedFrom === null ? this.#checksums : [];
  }

  /** See `NodeReport.divergedFrom`. */
  get divergedFrom(): StateChecksum | null {
    return this.#divergedFrom;
  }

  /** True while this node's latest checksum has not been confirmed by a majority, or its state has diverged. */
  get isUndecided(): boolean {
    const latest = this.#checksums.at(-1);
    return this.#divergedFrom !== null || (latest !== undefined && compareLogIds(latest.at, this.#agreedAt) > 0);
  }

  /** Calls `listener` whenever `checksums` or `divergedFrom` has changed. */
  onChange(listener: () => void): void {
    this.#listeners.push(listener);
  }

  /** Records the checksum of a snapshot at an index at which all nodes build one. */
  onBuilt(checksum: StateChecksum): void {
    this.#checksums = [...this.#checksums, checksum].slice(-RETAINED_CHECKSUMS);
    callAll(this.#listeners);
  }

  /** Called after a leader's snapshot has replaced this node's state. That leader may have diverged unnoticed. */
  onReplaced(): void {
    this.#checksums = [];
    this.#agreedAt = NO_LOG_ID;
    if (this.#divergedFrom !== null) {
      this.#divergedFrom = null;
      this.#deps.group.applyQueue.isStateWrong = false;
      this.#deps.health.withdraw('STATE_DIVERGED');
    }
    callAll(this.#listeners);
  }

  /** Compares the majority's checksum with this node's at the same position, if it has one. */
  compareWith(majority: StateChecksum | null): void {
    const own = majority === null ? undefined : this.#comparableTo(majority);
    if (majority === null || own === undefined || this.#divergedFrom !== null) {
      return;
    }
    if (own.value === majority.value) {
      this.#noteAgreement(own.at);
      return;
    }
    const { nodeId } = this.#env;
    const { group, health } = this.#deps;
    this.#divergedFrom = majority;
    group.applyQueue.isStateWrong = true;
    const history =
      this.#agreedAt.index === 0 ? 'was never compared before' : `last matched after ${format(this.#agreedAt)}`;
    health.state(
      'STATE_DIVERGED',
      `the state of node ${nodeId} after entry ${format(own.at)} differs from the majority's (checksum ${own.value} ` +
        `instead of ${majority.value}); it ${history}. The leader's state will replace it. Check that apply depends only ` +
        'on its arguments, and that all nodes run the same releases of Node.js and of your program',
    );
    callAll(this.#listeners);
  }

  /** On the leader: compares its own latest checksum with those that the members have reported. */
  compareOwn(view: ClusterView): void {
    const checksum = this.checksums.at(-1);
    if (checksum !== undefined) {
      this.compareWith(this.#majorityAt(checksum.at, view));
    }
  }

  /** On the leader: repairs a diverged member, or returns the majority's checksum for the sender to compare with. */
  handleReport(
    from: NodeId,
    { checksums, divergedFrom }: NodeReport,
    view: ClusterView,
    sender: StateSender,
  ): StateChecksum | null {
    const checksum = checksums.at(-1);
    if (checksum !== undefined) {
      const majority = this.#majorityAt(checksum.at, view);
      this.compareWith(majority);
      return majority ?? this.#lastMajority;
    }
    if (divergedFrom === null || this.#divergedFrom !== null) {
      return null;
    }
    if (this.mayRepair(from, divergedFrom, view)) {
      sender.sendState(from, this.#deps.group.status.term);
    } else {
      // The member repeats its report. If the snapshot cannot be read, the next comparison decides.
      this.#verifyStoredSnapshot(divergedFrom).catch((cause: unknown) => {
        const error = new SnapshotError("cannot read this node's snapshot to verify it before a repair", cause);
        this.#env.events.emit({ type: 'snapshot-failed', peer: from, error });
      });
    }
    return null;
  }

  /** Returns true if this leader's state may replace that of a member which disagreed with `majority`. */
  mayRepair(diverged: NodeId, majority: StateChecksum, view: ClusterView): boolean {
    const own = this.#comparableTo(majority);
    if (own?.value === majority.value) {
      // Also vouches for this leader towards members that diverged earlier; that majority may never report again.
      this.#noteAgreement(majority.at);
    }
    if (compareLogIds(this.#agreedAt, majority.at) >= 0) {
      return true;
    }
    return own === undefined && mayRepairUnverified(view, diverged, majority.at);
  }

  /** The stored snapshot can prove this node correct, but never incorrect, because another node may have built it. */
  async #verifyStoredSnapshot({ at, method, value }: StateChecksum): Promise<void> {
    const { snapshotStore, stateMachine } = this.#deps;
    const reader = await snapshotStore.latest();
    if (reader === null) {
      return;
    }
    try {
      const { meta, codecId } = reader.snapshot;
      if (isSameLogId(meta.lastLogId, at) && meta.id !== this.#verifiedSnapshotId) {
        this.#verifiedSnapshotId = meta.id;
        const own = await stateMachine.checksumOf(codecId, reader.chunks(0));
        if (own?.method === method && own.value === value) {
          this.#noteAgreement(at);
        }
      }
    } finally {
      await reader.close();
    }
  }

  #comparableTo({ at, method }: StateChecksum): StateChecksum | undefined {
    return this.#checksums.findLast((own) => isSameLogId(own.at, at) && own.method === method);
  }

  #noteAgreement(at: LogId): void {
    if (compareLogIds(at, this.#agreedAt) > 0) {
      this.#agreedAt = at;
    }
  }

  #majorityAt(at: LogId, { members, membership }: ClusterView): StateChecksum | null {
    const checksums = new Map(
      members.flatMap(({ id, report }) => (report?.checksums ?? []).slice(-1).map((latest) => [id, latest])),
    );
    const { majority, differing } = findMajority(checksums, at, membership.membership);
    const { index, nodeCount } = this.#lastEvent;
    if (at.index > index ? differing.size > 0 : at.index === index && differing.size > nodeCount) {
      this.#lastEvent = { index: at.index, nodeCount: differing.size };
      this.#env.events.emit({ type: 'states-differ', at, checksums: differing });
    }
    this.#lastMajority = majority ?? this.#lastMajority;
    return majority;
  }
}

export interface Comparison {
  /** The checksum shared by a quorum of voters, by more than half of the compared nodes, and by at least two. */
  readonly majority: StateChecksum | null;
  /** The nodes' checksum values if they are not all equal; otherwise empty. */
  readonly differing: ReadonlyMap<NodeId, string>;
}

/** Compares only checksums that were computed by the same method, which may change during a rolling upgrade. */
export function findMajority(
  checksums: ReadonlyMap<NodeId, StateChecksum>,
  at: LogId,
  { configs, nodes }: Membership,
): Comparison {
  const compared = [...checksums].filter(([id, checksum]) => nodes.has(id) && isSameLogId(checksum.at, at));
  let majority: StateChecksum | null = null;
  const differing = new Map<NodeId, string>();
  for (const [id, checksum] of compared) {
    const comparable = compared.filter(([, other]) => other.method === checksum.method);
    const agreeing = comparable.filter(([, other]) => other.value === checksum.value).map(([agreed]) => agreed);
    if (agreeing.length < comparable.length) {
      differing.set(id, checksum.value);
    }
    if (isMajority(agreeing, configs) && 2 * agreeing.length > compared.length) {
      majority = checksum;
    }
  }
  return { majority, differing };
}

/**
 * Decides on a repair by a leader that has no checksum at `at`, for example after a restart. The leader is correct if
 * no majority could have formed without it, which is always so with three voters. And if too few members remain for any
 * future majority, a state that may be correct is better than one that is known to be wrong.
 */
function mayRepairUnverified({ leaderId, members, membership }: ClusterView, diverged: NodeId, at: LogId): boolean {
  const { configs } = membership.membership;
  const others = members.map(({ id }) => id).filter((id) => id !== leaderId && id !== diverged);
  const wasInMajority = membership.logId.index <= at.index && !isMajority(others, configs);
  const notDiverged = members.filter(({ report }) => !report?.divergedFrom).map(({ id }) => id);
  return wasInMajority || !isMajority(notDiverged, configs);
}

function isMajority(agreeing: readonly NodeId[], configs: Membership['configs']): boolean {
  return agreeing.length >= 2 && isQuorum(configs, (id) => agreeing.includes(id));
}

function format({ term, index }: LogId): string {
  return `${term}:${index}`;
}
