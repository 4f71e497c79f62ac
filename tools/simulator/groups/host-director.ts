/** Injects the faults of a schedule into hosts, and ends them again. */

import { ConsensusError } from '../../../packages/consensus/src/base/errors.ts';
import type { NodeId } from '../../../packages/consensus/src/core/ids.ts';
import { Status } from '../../../packages/consensus/src/core/status.ts';
import type { Replica } from '../../../packages/groups/src/replicas/replica.ts';
import type { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { corruptTail, flipBit } from '../../../packages/testing/test/support/disk-damage.ts';
import { messageOf, NON_MEMBER } from '../cluster/non-member.ts';
import { FAULT_KINDS, type FaultAction, type FaultItem, type FaultKind, type Target } from '../schedule/fault-item.ts';
import { startLinkFault } from '../schedule/link-faults.ts';
import { findTarget, findTargets } from '../schedule/targets.ts';
import type { Trace } from '../trace.ts';
import type { GroupCalls } from './group-calls.ts';
import type { GroupKinds } from './group-kinds.ts';
import type { HostCluster } from './host-cluster.ts';
import type { HostOperator } from './host-operator.ts';
import { HostRollback } from './host-rollback.ts';

const SINGLE_GROUP_KINDS: readonly FaultKind[] = ['hostile'];

/** The kinds of faults that apply to hosts. Items of other kinds are ignored. */
export const HOST_FAULT_KINDS: readonly FaultKind[] = FAULT_KINDS.filter((kind) => !SINGLE_GROUP_KINDS.includes(kind));

/** The fraction of crashes that hit all hosts at once. */
const OUTAGE_SHARE = 0.2;

/** The fraction of delayed crashes that follow the erasure of a replica, which the catalogue may not have stored yet. */
const ERASURE_SHARE = 0.3;

/** The fraction of the steps of a deployment that take a host back to the old release. */
const ROLLBACK_SHARE = 0.2;

/** A group has few entries, so only a delay longer than that of a single node outlasts its hibernation or an election. */
const APPLY_DELAY_FACTOR = 10;

export interface HostDirectorDeps {
  readonly cluster: HostCluster;
  readonly calls: GroupCalls;
  readonly kinds: GroupKinds;
  readonly operator: HostOperator;
  readonly random: SeededRandom;
  readonly trace: Trace;
}

export class HostDirector {
  readonly #deps: HostDirectorDeps;
  /** Functions that end the active faults. */
  readonly #undo = new Set<() => void>();
  #isOver = false;
  /** A run destroys data on at most one host. */
  #hasDestroyed = false;

  constructor(deps: HostDirectorDeps) {
    this.#deps = deps;
  }

  start(schedule: readonly FaultItem[]): void {
    const { cluster, random, trace } = this.#deps;
    for (const item of schedule) {
      cluster.network.timeline.after(item.atMs, () => {
        if (!this.#isOver) {
          trace.line(null, `FAULT ${JSON.stringify(item)}`);
          this.#act(item.action, random.fork(item.id));
        }
      });
    }
    this.#drainAnother(random.fork('drains'));
  }

  /** Deploys the release with both versions, to one host after the other or to all at once. Some are rolled back. */
  deploy(random: SeededRandom): void {
    const { cluster, trace } = this.#deps;
    const { installed } = cluster.releases;
    cluster.network.timeline.after(random.between(0.2, 1.5) * cluster.unitMs, () => {
      const old = cluster.ids.filter((id) => installed.get(id) !== 'both');
      const isRollback = installed.size > 0 && random.chance(ROLLBACK_SHARE);
      if (this.#isOver) {
        return;
      }
      for (const id of isRollback ? [random.pick(cluster.ids)] : old.slice(0, random.pick([1, old.length]))) {
        installed.set(id, isRollback ? 'old' : 'both');
        trace.line(id, `DEPLOY ${installed.get(id)}`);
        cluster[random.pick(['restart', 'crash'] as const)](id, random.between(0, cluster.unitMs / 8));
      }
      this.deploy(random);
    });
  }

  /** Ends all faults, starts all hosts, and cancels the rest of the schedule. */
  heal(): void {
    const { cluster, trace } = this.#deps;
    this.#isOver = true;
    trace.line(null, 'HEALED');
    cluster.onErasure = null;
    this.#deps.kinds.pendingWrongStates.clear();
    this.#deps.kinds.startFailureRate = 0;
    for (const undo of [...this.#undo]) {
      undo();
    }
    for (const id of cluster.hosts.ids) {
      for (const disk of cluster.disksOf(id)) {
        disk.heal();
      }
      cluster.processOf(id)?.crashAfter(Number.POSITIVE_INFINITY, () => undefined);
      cluster.processOf(id)?.resume();
      cluster.start(id);
    }
  }

  /** Part of the workload: one host after the other is drained, so that replicas leave hosts and return to them. */
  #drainAnother(random: SeededRandom): void {
    const { cluster, operator } = this.#deps;
    cluster.network.timeline.after(random.between(0.2, 3) * cluster.unitMs, () => {
      if (!this.#isOver) {
        operator.drain(random.pick(cluster.ids));
        this.#drainAnother(random);
      }
    });
  }

  #act(action: FaultAction, random: SeededRandom): void {
    const { cluster, calls, operator } = this.#deps;
    if (action.type === 'link' && action.condition.duplicateRate !== undefined) {
      this.#during(action.forMs, action.condition.duplicateRate, (rate) => {
        cluster.repeatRate = rate;
      });
    }
    if (action.type === 'link' || action.type === 'partition' || action.type === 'flap') {
      this.#endAfter(action.forMs, startLinkFault(cluster, action, random));
    } else if (action.type === 'disk-low') {
      for (const disk of [...findTargets(cluster, action.targets, random)].flatMap((id) => cluster.disksOf(id))) {
        this.#during(action.forMs, 1, (level) => disk.setLow(level > 0));
      }
    } else if (action.type === 'impatience') {
      this.#during(action.forMs, action.rate, (rate) => {
        calls.impatience = rate;
      });
    } else if (action.type === 'overload') {
      this.#overload(action);
    } else if (action.type === 'move') {
      cluster.move(findTargets(cluster, action.targets, random), action.downMs);
    } else if (action.type === 'add-node') {
      operator.add(action.isVoter);
    } else if (action.type === 'promote' || action.type === 'add-again') {
      operator.drain(null);
    } else if (action.type === 'transfer') {
      this.#trigger(cluster.leader()?.id, action.type, random);
    } else if ('target' in action) {
      const target = findTarget(cluster, action.target, random);
      if (target !== null) {
        this.#actOn(target.id, action, random);
      }
    }
  }

  #actOn(id: NodeId, action: Extract<FaultAction, { target: Target }>, random: SeededRandom): void {
    const { cluster } = this.#deps;
    const process = cluster.processOf(id);
    const disk = random.pick(cluster.disksOf(id));
    switch (action.type) {
      case 'crash':
        this.#crash(id, action, random);
        break;
      case 'restart':
        cluster.restart(id, action.downMs);
        break;
      case 'rollback':
        this.#rollBackLater(id, action.forMs, random);
        break;
      case 'stall':
        process?.stall(action.forMs);
        break;
      case 'slow-apply':
        this.#delayApplies(id, action.msPerEntry, action.forMs);
        break;
      case 'non-member':
        this.#sendAsNonMember(id, action, random);
        break;
      case 'clock-rate':
        process?.setRate(action.rate);
        break;
      case 'clock-jump': {
        // A timer that was set during a larger jump would not be due before the run ends.
        const byMs = Math.round(action.byMs % (2 * cluster.unitMs));
        this.#during(5 * cluster.unitMs, 1, (level) => process?.jumpWallClock(level > 0 ? byMs : -byMs));
        break;
      }
      case 'disk-slow':
        this.#during(action.forMs, action.extraMs, (extraMs) => disk.slowDown(extraMs));
        break;
      case 'disk-full':
        this.#during(action.forMs, 1, (level) => disk.setFull(level > 0 && cluster.mayCutPower));
        break;
      case 'disk-fail':
        if (cluster.mayCutPower) {
          disk.failOnce(action);
        }
        break;
      default:
        this.#operateOn(id, action, random);
    }
  }

  #overload({ times, msPerApply, forMs }: Extract<FaultAction, { type: 'overload' }>): void {
    const { cluster, calls } = this.#deps;
    this.#during(forMs, times - 1, (load) => {
      calls.extraLoad = load;
    });
    for (const id of cluster.ids) {
      this.#delayApplies(id, msPerApply, forMs);
    }
  }

  #delayApplies(id: NodeId, delayMs: number, forMs: number): void {
    this.#during(forMs, APPLY_DELAY_FACTOR * delayMs, (ms) => this.#deps.kinds.applyDelaysMs.set(id, ms));
  }

  #sendAsNonMember(
    id: NodeId,
    { claim, ahead }: Extract<FaultAction, { type: 'non-member' }>,
    random: SeededRandom,
  ): void {
    this.#onAnyNode(id, random, ({ raft: { runtime } }) => {
      const term = Math.min(Status.stateOf(runtime.status).hardState.term + ahead, Number.MAX_SAFE_INTEGER);
      runtime.inbound.receive(NON_MEMBER, messageOf(claim, term), () => undefined);
    });
  }

  #crash(id: NodeId, { afterCalls, downMs }: Extract<FaultAction, { type: 'crash' }>, random: SeededRandom): void {
    const { cluster } = this.#deps;
    const isOutage = random.chance(OUTAGE_SHARE);
    const crash = (victim: NodeId): void => {
      for (const each of isOutage ? cluster.ids : [victim]) {
        cluster.crash(each, (downMs ?? 0) * random.next());
      }
    };
    if (afterCalls === 0) {
      crash(id);
    } else if (random.chance(ERASURE_SHARE)) {
      cluster.onErasure = crash;
    } else {
      cluster.processOf(id)?.crashAfter(afterCalls, () => crash(id));
    }
  }

  get #mayDestroy(): boolean {
    return !this.#isOver && !this.#hasDestroyed && this.#deps.cluster.replicationFactor >= 3;
  }

  #rollBackLater(id: NodeId, afterMs: number, random: SeededRandom): void {
    const { cluster, trace } = this.#deps;
    const up = cluster.upNodes().find((each) => each.id === id);
    if (up === undefined || !this.#mayDestroy) {
      return;
    }
    const rollback = new HostRollback({ cluster, random, trace }, up);
    const attempt = (): void => {
      if (this.#mayDestroy) {
        this.#hasDestroyed = rollback.attempt();
        cluster.network.timeline.after(random.between(0, cluster.unitMs / 8), attempt);
      }
    };
    // Most runs would end during a longer wait.
    cluster.network.timeline.after(afterMs % (2 * cluster.unitMs), attempt);
  }

  #operateOn(id: NodeId, action: FaultAction, random: SeededRandom): void {
    const { cluster, operator } = this.#deps;
    const mayDestroy = this.#mayDestroy && cluster.processOf(id) !== null;
    if (action.type === 'demote') {
      operator.drain(id);
    } else if (action.type === 'wrong-state') {
      this.#deps.kinds.pendingWrongStates.add(id);
    } else if (action.type === 'remove') {
      operator.remove(id);
    } else if (action.type === 'elect' || action.type === 'snapshot' || action.type === 'purge') {
      this.#trigger(id, action.type, random);
    } else if (action.type === 'tail-loss' && mayDestroy) {
      this.#hasDestroyed = true;
      cluster.corruptId = id;
      cluster.crash(id, action.downMs);
      corruptTail(cluster.hosts.machine(id).groupsDisk, action.fault, '/groups/journal');
    } else if (['disk-loss', 'replace', 'bit-flip'].includes(action.type) && mayDestroy && this.#areLogsIntact()) {
      this.#hasDestroyed = true;
      cluster.lostId = id;
      for (const disk of cluster.ids.flatMap((each) => cluster.disksOf(each))) {
        disk.heal();
      }
      if (action.type === 'bit-flip') {
        cluster.corruptId = id;
        cluster.onCorruptHost = () => operator.replace(id);
        cluster.crash(id, action.downMs);
        flipBit(cluster.hosts.machine(id).groupsDisk);
      } else {
        operator.replace(id);
      }
    }
  }

  /** False if a host may have a torn write. */
  #areLogsIntact(): boolean {
    const { cluster } = this.#deps;
    const intact = cluster.upNodes().filter(({ id, host: { parts } }) => {
      const summaries = [...parts.log.groups()].map((group) => parts.log.summary(group));
      return (
        !parts.log.mayHaveLostWrites &&
        !summaries.some((summary) => summary?.isSuspect || summary?.hasLossMark) &&
        Status.stateOf(parts.node.raft.runtime.status).hardState.lostUpTo === null &&
        cluster.disksOf(id).every(({ failures }) => failures === 0)
      );
    });
    return intact.length === cluster.ids.length;
  }

  /** Calls `run` with one of the host's awake replicas, or with its copy of the catalogue. */
  #onAnyNode(id: NodeId | undefined, random: SeededRandom, run: (node: Replica['node']) => void): void {
    const up = this.#deps.cluster.upNodes().find((each) => each.id === id);
    up?.process.io(() => {
      const { parts } = up.host;
      run(random.pick<Pick<Replica, 'node'>>([parts, ...parts.replicas.awake.values()]).node);
    });
  }

  #trigger(id: NodeId | undefined, type: 'transfer' | 'elect' | 'snapshot' | 'purge', random: SeededRandom): void {
    this.#onAnyNode(id, random, (node) => {
      const calls = {
        transfer: () => node.transferLeadership(null),
        elect: () => node.raft.trigger().elect(),
        snapshot: () => node.raft.trigger().snapshot(),
        purge: () => node.raft.trigger().purgeLog(node.metrics().snapshot.index),
      };
      // Any other error fails the run as an unhandled rejection.
      void calls[type]().catch((error: unknown) => ConsensusError.is(error) || Promise.reject(error));
    });
  }

  /** Sets the level of a fault, and sets it to 0 when the fault ends. */
  #during(forMs: number, level: number, set: (level: number) => void): void {
    set(level);
    this.#endAfter(forMs, () => set(0));
  }

  /** Calls `end` after `forMs`, or when the cluster is healed. */
  #endAfter(forMs: number, end: () => void): void {
    const undo = (): void => {
      if (this.#undo.delete(undo)) {
        end();
      }
    };
    this.#undo.add(undo);
    this.#deps.cluster.network.timeline.after(forMs, undo);
  }
}
