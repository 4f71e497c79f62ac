/**
 * Detects a node whose state differs from the others' although it applied the same entries. Typical causes are an
 * `apply` that depends on more than its arguments, a Node.js release that computes differently, and corrupt memory.
 *
 * All nodes compute checksums at the same positions (`checksum-scheduler.ts`) and include them in their `NodeReport`.
 * The leader responds with the checksum on which a majority agrees. A node that disagrees with the majority answers no
 * reads or writes, sends no snapshots, gives up leadership (see `electionPriority`), and has its state replaced by the
 * leader's. If it diverges again, the cause is its code and another repair would not last, so it waits for a restart.
 * It still votes and stores entries. Without a majority it is unknown which state is correct, so all nodes only report
 * a warning.
 *
 * A leader sends its state only if that is known to match the majority's. Otherwise it transfers leadership to a voter
 * that was part of the majority (see `findRepairingVoter`).
 */

import { callAll } from '../base/call-all.ts';
import type { Environment } from '../base/environment.ts';
import type { StateChecksum } from '../base/ports/state-machine.ts';
import { type NodeReport, RETAINED_CHECKSUMS, type ReportResponse } from '../codec/rpc/node-report.ts';
import { compareLogIds, isSameLogId, type LogId, type LogIndex, NO_LOG_ID, type NodeId } from '../core/ids.ts';
import type { Membership } from '../core/membership/membership.ts';
import { isQuorum } from '../core/quorum.ts';
import type { ChecksumScheduler } from '../engine/apply/checksum-scheduler.ts';
import type { Group } from '../engine/group.ts';
import type { Health } from '../engine/health.ts';
import type { SnapshotSender } from '../engine/snapshot/snapshot-sender.ts';
import type { ClusterView } from './cluster-view.ts';

const ADVICE =
  'Check that apply depends only on its arguments, and that no release has changed it without a new version: see ' +
  'docs/guide/deploying.md';

export interface StateCheckDeps {
  readonly group: Group;
  readonly health: Health;
  readonly checksums: ChecksumScheduler;
  /** The number of repairs after which a node that diverges again waits for a restart. */
  readonly repairsMax: number;
}

/** Sends this leader's state to a member whose own has diverged. */
export type StateSender = Pick<SnapshotSender, 'sendState'>;

type Verdict = Pick<ReportResponse, 'majority' | 'isSplit'>;

export class StateCheck {
  readonly #env: Environment;
  readonly #deps: StateCheckDeps;
  readonly #listeners: (() => void)[] = [];
  /** This node's latest checksums, oldest first. */
  #checksums: readonly StateChecksum[] = [];
  /** The latest position at which this node agreed with the majority, since its state was last replaced. */
  #agreedAt: LogId = NO_LOG_ID;
  #divergedFrom: StateChecksum | null = null;
  /** For a member that reported before a majority existed, and whose next report is about a later position. */
  #lastMajority: StateChecksum | null = null;
  /** The position and node count of the last `states-differ` event. */
  #lastEvent: { readonly index: LogIndex; readonly nodeCount: number } = { index: 0, nodeCount: 0 };
  /** On the leader: since when the states have differed without a majority; `null` if they do not. */
  #splitSinceMs: number | null = null;
  #repairs = 0;
  #hasLoggedDifference = false;

  constructor(env: Environment, deps: StateCheckDeps) {
    this.#env = env;
    this.#deps = deps;
    deps.checksums.onChecksum = (checksum) => this.onChecksum(checksum);
  }

  /** See `NodeReport.checksums`. */
  get checksums(): readonly StateChecksum[] {
    return this.#divergedFrom === null ? this.#checksums : [];
  }

  /** See `NodeReport.divergedFrom`. */
  get divergedFrom(): StateChecksum | null {
    return this.#divergedFrom;
  }

  /** See `NodeReport.needsRestart`. */
  get needsRestart(): boolean {
    return this.#divergedFrom !== null && this.#repairs >= this.#deps.repairsMax;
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

  onChecksum(checksum: StateChecksum): void {
    this.#checksums = [...this.#checksums, checksum].slice(-RETAINED_CHECKSUMS);
    callAll(this.#listeners);
  }

  /** Called after a leader's snapshot has replaced this node's state. That leader may have diverged unnoticed. */
  onReplaced(): void {
    const { nodeId } = this.#env;
    const { group, health, checksums } = this.#deps;
    this.#checksums = [];
    this.#agreedAt = NO_LOG_ID;
    if (this.#divergedFrom !== null && !this.needsRestart) {
      const cause = `it differed from the majority's after entry ${format(this.#divergedFrom.at)}`;
      this.#divergedFrom = null;
      this.#repairs += 1;
      group.applyQueue.isStateWrong = false;
      health.withdraw('STATE_DIVERGED');
      health.state('STATE_REPAIRED', `the state of node ${nodeId} was replaced, because ${cause}. ${ADVICE}`);
    }
    checksums.discard();
    callAll(this.#listeners);
  }

  /** See `Commands.reportDifference`. Whether this node is the one that is wrong is left to the comparison. */
  onReportedDifference(at: LogId, description: string): void {
    const { nodeId, logger } = this.#env;
    if (!this.#hasLoggedDifference) {
      this.#hasLoggedDifference = true;
      logger.error(
        { nodeId },
        `this release differs from the one that wrote entry ${format(at)}: ${description}. ${ADVICE}`,
      );
    }
  }

  /** Acts on the leader's comparison. */
  onComparison({ majority, isSplit }: Verdict): void {
    const { nodeId } = this.#env;
    const { health } = this.#deps;
    if (isSplit) {
      const problem = 'the nodes have different states and no majority agrees';
      health.state('STATES_DIFFER', `${problem}, so node ${nodeId} keeps serving a state that may be wrong. ${ADVICE}`);
    } else {
      health.withdraw('STATES_DIFFER');
    }
    const own = majority === null ? undefined : this.#comparableTo(majority);
    if (majority === null || own === undefined || this.#divergedFrom !== null) {
      return;
    }
    if (own.value === majority.value) {
      this.#noteAgreement(own.at);
    } else {
      this.#onDiverged(own, majority);
    }
  }

  /** On the leader: compares its own checksums with those that the members have reported. */
  compareOwn(view: ClusterView): void {
    this.onComparison(this.#compare(this.checksums, view));
  }

  /** On the leader: repairs a diverged member, and returns the majority's checksum for the sender to compare with. */
  handleReport(
    from: NodeId,
    { checksums, divergedFrom, needsRestart }: NodeReport,
    view: ClusterView,
    sender: StateSender,
  ): Verdict {
    const { majority, isSplit } = this.#compare(checksums, view);
    this.onComparison({ majority, isSplit });
    if (
      divergedFrom !== null &&
      !needsRestart &&
      this.#divergedFrom === null &&
      this.mayRepair(from, divergedFrom, view)
    ) {
      sender.sendState(from, this.#deps.group.status.term, divergedFrom.at.index);
    }
    return { majority: majority ?? this.#lastMajority, isSplit };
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

  #onDiverged(own: StateChecksum, majority: StateChecksum): void {
    const { nodeId } = this.#env;
    const { group, health, checksums } = this.#deps;
    this.#divergedFrom = majority;
    group.applyQueue.isStateWrong = true;
    const history =
      this.#agreedAt.index === 0 ? 'was never compared before' : `last matched after ${format(this.#agreedAt)}`;
    const remedy = this.needsRestart
      ? 'It has been repaired once already, so the node serves nothing until it is restarted'
      : "The leader's state will replace it";
    health.state(
      'STATE_DIVERGED',
      `the state of node ${nodeId} after entry ${format(own.at)} differs from the majority's (checksum ${own.value} ` +
        `instead of ${majority.value}); it ${history}. ${remedy}. ${ADVICE}`,
    );
    checksums.discard();
    callAll(this.#listeners);
  }

  #comparableTo({ at, method }: StateChecksum): StateChecksum | undefined {
    return this.#checksums.findLast((own) => isSameLogId(own.at, at) && own.method === method);
  }

  #noteAgreement(at: LogId): void {
    if (compareLogIds(at, this.#agreedAt) > 0) {
      this.#agreedAt = at;
    }
  }

  /**
   * Finds the majority at the latest of the `given` positions that has one. The states are split if the latest position
   * that shows either a majority or a difference has no majority.
   */
  #compare(given: readonly StateChecksum[], { members, membership }: ClusterView): Verdict {
    const byIndex = new Map<LogIndex, Map<NodeId, StateChecksum>>();
    for (const { id, report } of members) {
      for (const checksum of report?.checksums ?? []) {
        byIndex.set(checksum.at.index, (byIndex.get(checksum.at.index) ?? new Map()).set(id, checksum));
      }
    }
    let isSplit: boolean | null = null;
    for (const [index, checksums] of [...byIndex].sort(([a], [b]) => b - a)) {
      const [{ at } = { at: NO_LOG_ID }] = checksums.values();
      const { majority, differing } = findMajority(checksums, at, membership.membership);
      this.#emitIfNew(at, differing);
      if (majority !== null || differing.size > 0) {
        isSplit ??= majority === null;
      }
      if (majority !== null && index > (this.#lastMajority?.at.index ?? 0)) {
        this.#lastMajority = majority;
      }
      if (majority !== null && given.some((each) => each.at.index === index)) {
        return { majority, isSplit: this.#isLasting(isSplit === true) };
      }
    }
    return { majority: null, isSplit: this.#isLasting(isSplit === true) };
  }

  /** Two reports that differ have no majority until a third one arrives, which is not worth a warning. */
  #isLasting(isSplit: boolean): boolean {
    const { clock, config } = this.#env;
    this.#splitSinceMs = isSplit ? (this.#splitSinceMs ?? clock.nowMs()) : null;
    return this.#splitSinceMs !== null && clock.nowMs() - this.#splitSinceMs >= config.electionTimeoutMinMs;
  }

  #emitIfNew(at: LogId, differing: Comparison['differing']): void {
    const { index, nodeCount } = this.#lastEvent;
    if (at.index > index ? differing.size > 0 : at.index === index && differing.size > nodeCount) {
      this.#lastEvent = { index: at.index, nodeCount: differing.size };
      this.#env.events.emit({ type: 'states-differ', at, checksums: differing });
    }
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
