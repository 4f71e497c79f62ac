/** Injects each fault of a schedule at its time, and ends it again. */
import type { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import type { ClientCalls } from '../clients/client-calls.ts';
import { callNode } from '../cluster/call-node.ts';
import { HostilePeer } from '../cluster/hostile-peer.ts';
import type { Operator } from '../cluster/operator.ts';
import type { SimCluster } from '../cluster/sim-cluster.ts';
import type { SimNode } from '../cluster/sim-node.ts';
import { timeUnitMs } from '../settings.ts';
import type { FaultAction, FaultItem, Target } from './fault-item.ts';
import { startLinkFault } from './link-faults.ts';
import { Overloads } from './overload.ts';
import { rollBack } from './rollback.ts';
import { findTarget, findTargets } from './targets.ts';

export interface DirectorDeps {
  readonly cluster: SimCluster;
  readonly operator: Operator;
  readonly calls: ClientCalls;
  readonly random: SeededRandom;
  readonly schedule: readonly FaultItem[];
}

/** For how long before a crash the node's messages are delayed, in election timeouts. */
const DELAY_BEFORE_CRASH = 0.2;

/** How long a leader has to reveal a rollback, in election timeouts. */
const ROLLBACK_TIMEOUTS = 3;

type ActionOf<Type extends FaultAction['type']> = Extract<FaultAction, { type: Type }>;

type Destruction = 'bit-flip' | 'disk-loss' | 'tail-loss';

export class Director {
  readonly #deps: DirectorDeps;
  readonly #hostile: HostilePeer;
  readonly overloads: Overloads;
  /** Functions that end the active faults. */
  readonly #undo = new Set<() => void>();
  /** Nodes that are never restarted. */
  readonly #downForever = new Set<SimNode>();
  #isOver = false;
  /** Makes each injected divergence unique. */
  #wrongStates = 0;
  #abortRate = 0.05;

  constructor(deps: DirectorDeps) {
    this.#deps = deps;
    this.#hostile = new HostilePeer(deps.cluster);
    this.overloads = new Overloads(deps);
  }

  /** The fraction of calls that clients currently abort. */
  get abortRate(): number {
    return this.#abortRate;
  }

  /** Nodes that stay down even in the healed phase. */
  get downForever(): ReadonlySet<SimNode> {
    return this.#downForever;
  }

  start(): void {
    const { cluster, schedule } = this.#deps;
    for (const item of schedule) {
      cluster.timeline.after(item.atMs, () => this.#perform(item));
    }
  }

  /** Ends all faults, restarts stopped nodes, and cancels the rest of the schedule. */
  heal(): void {
    const { cluster } = this.#deps;
    this.#isOver = true;
    cluster.trace.note(40, 0);
    cluster.trace.line(null, 'HEALED');
    for (const undo of [...this.#undo]) {
      undo();
    }
    cluster.network.heal();
    for (const node of cluster.nodes) {
      node.simDisk.conditions.heal();
      node.process?.crashAfter(Number.POSITIVE_INFINITY, () => undefined);
      if (node.stateMachine !== null) {
        node.stateMachine.cost = null;
      }
      node.process?.resume();
      if (!this.#downForever.has(node)) {
        node.start();
      }
    }
    this.#abortRate = 0;
    this.#watch(this.#deps.operator.acceptLossWhenStuck(this.#downForever));
  }

  /** Restarts a process that stopped because of an injected fault, and replaces the node if its data is corrupt. */
  onStopped(node: SimNode): void {
    const { cluster, operator, random } = this.#deps;
    const unitMs = timeUnitMs(cluster.settings);
    if (node.isCorrupt) {
      node.loseDisk();
      this.#watch(operator.repair(node));
    }
    cluster.timeline.after(random.between(0, 3 * unitMs), () => node.start());
  }

  /**
   * Repairs a node that lost its data while it was being added, and has become a member since.
   */
  repairOverlooked(): void {
    const { cluster, operator } = this.#deps;
    const members = cluster.membership()?.nodes;
    for (const node of cluster.nodes) {
      const known = members?.get(node.id)?.instanceId ?? null;
      const isOther = known !== null && node.instanceId !== null && node.instanceId !== known;
      if (isOther && !cluster.lost.has(node)) {
        this.#watch(operator.repair(node));
      }
    }
  }

  #perform(item: FaultItem): void {
    if (this.#isOver) {
      return;
    }
    const { cluster, random } = this.#deps;
    const { action, id } = item;
    cluster.trace.note(41, 0, id);
    if (cluster.trace.isOn) {
      cluster.trace.line(null, `FAULT ${JSON.stringify(item)}`);
    }
    this.#act(action, random.fork(id));
  }

  #act(action: FaultAction, random: SeededRandom): void {
    switch (action.type) {
      case 'link':
      case 'partition':
      case 'flap':
        this.#during(action.forMs, () => startLinkFault(this.#deps.cluster, action, random));
        break;
      case 'move':
        this.#move(action, random);
        break;
      case 'overload':
        this.#during(action.forMs, () => this.overloads.start(action, random));
        break;
      case 'impatience':
        this.#during(action.forMs, () => {
          this.#abortRate = action.rate;
          return () => {
            this.#abortRate = 0.05;
          };
        });
        break;
      case 'disk-low': {
        const disks = action.targets.flatMap(
          (target) => findTarget(this.#deps.cluster, target, random)?.simDisk.conditions ?? [],
        );
        const setLow = (isLow: boolean): void => {
          for (const disk of disks) {
            disk.setLow(isLow);
          }
        };
        this.#during(action.forMs, () => {
          setLow(true);
          return () => setLow(false);
        });
        break;
      }
      case 'add-node':
        this.#watch(this.#deps.operator.addNode(action.isVoter));
        break;
      case 'promote':
        this.#watch(this.#deps.operator.promote());
        break;
      case 'add-again':
        this.#watch(this.#deps.operator.addAgain());
        break;
      case 'transfer':
        this.#transfer(action.to, random);
        break;
      default: {
        const node = findTarget(this.#deps.cluster, action.target, random);
        if (node !== null) {
          this.#actOn(node, action, random);
        }
      }
    }
  }

  #actOn(node: SimNode, action: Extract<FaultAction, { target: Target }>, random: SeededRandom): void {
    const { operator } = this.#deps;
    switch (action.type) {
      case 'crash':
        this.#crash(node, action);
        break;
      case 'restart':
        node.shutDown();
        node.onEnd(() => this.#startLater(node, action.downMs));
        break;
      case 'rollback':
        this.#rollBackLater(node, action.forMs);
        break;
      case 'stall':
        node.process?.stall(action.forMs);
        break;
      case 'slow-apply':
        this.#during(action.forMs, () => {
          const { stateMachine } = node;
          if (stateMachine !== null) {
            stateMachine.cost = action;
          }
          return () => {
            if (stateMachine !== null) {
              stateMachine.cost = null;
            }
          };
        });
        break;
      case 'wrong-state':
        this.#wrongStates += 1;
        node.stateMachine?.diverge(this.#wrongStates);
        break;
      case 'non-member':
      case 'hostile':
        this.#hostile.act(node, action, random);
        break;
      case 'clock-rate':
        node.setClockRate(action.rate);
        break;
      case 'clock-jump':
        node.jumpWallClock(action.byMs);
        break;
      case 'demote':
        this.#watch(operator.demote(node));
        break;
      case 'remove':
        this.#watch(operator.remove(node));
        break;
      case 'replace':
        this.#watch(operator.replace(node));
        break;
      default:
        this.#actOnDisk(node, action);
    }
  }

  #actOnDisk(
    node: SimNode,
    action: ActionOf<'disk-slow' | 'disk-full' | 'disk-fail' | Destruction | 'elect' | 'snapshot' | 'purge'>,
  ): void {
    const { conditions } = node.simDisk;
    switch (action.type) {
      case 'disk-slow':
        this.#during(action.forMs, () => {
          conditions.slowDown(action.extraMs);
          return () => conditions.slowDown(0);
        });
        break;
      case 'disk-full':
        this.#during(action.forMs, () => {
          conditions.setFull(true);
          return () => conditions.setFull(false);
        });
        break;
      case 'disk-fail':
        conditions.failOnce(action);
        break;
      case 'bit-flip':
      case 'disk-loss':
      case 'tail-loss':
        this.#destroy(node, action);
        break;
      case 'elect':
        this.#watch(callNode(node, (kvNode) => kvNode.raft.trigger().elect()));
        break;
      case 'snapshot':
        this.#watch(callNode(node, (kvNode) => kvNode.raft.trigger().snapshot()));
        break;
      default:
        this.#watch(callNode(node, (kvNode) => kvNode.raft.trigger().purgeLog(kvNode.metrics().snapshot.index)));
        break;
    }
  }

  #crash(node: SimNode, { afterCalls, downMs, lateMs = 0 }: ActionOf<'crash'>): void {
    const crash = (): void => {
      node.crash();
      if (downMs === null) {
        this.#downForever.add(node);
      } else {
        this.#startLater(node, downMs);
      }
    };
    this.#withDelayedMessages(node, lateMs, () => {
      if (afterCalls === 0) {
        crash();
      } else {
        node.process?.crashAfter(afterCalls, crash);
      }
    });
  }

  /** Delays the node's outgoing messages, and shortly afterwards calls `end`, so that they arrive after the crash. */
  #withDelayedMessages(node: SimNode, lateMs: number, end: () => void): void {
    if (lateMs === 0) {
      end();
      return;
    }
    const { network, settings, timeline } = this.#deps.cluster;
    const condition = { delayMinMs: lateMs / 2, delayMaxMs: lateMs };
    const forMs = DELAY_BEFORE_CRASH * timeUnitMs(settings);
    this.#during(forMs, () => network.add({ applies: (from) => from === node.id, condition }));
    timeline.after(forMs, () => {
      if (!this.#isOver) {
        end();
      }
    });
  }

  /** Destroys a node's data, but only if a quorum remains. No cluster can survive the loss of a quorum's data. */
  #destroy(node: SimNode, action: ActionOf<Destruction>): void {
    const lateMs = action.type === 'disk-loss' ? (action.lateMs ?? 0) : 0;
    this.#withDelayedMessages(node, lateMs, () => this.#destroyNow(node, action));
  }

  #destroyNow(node: SimNode, action: ActionOf<Destruction>): void {
    const { cluster, operator } = this.#deps;
    if (operator.isShrinking || !cluster.canLose(node, operator.coming)) {
      return;
    }
    node.crash();
    if (action.type === 'bit-flip') {
      node.corruptDisk();
    } else if (action.type === 'tail-loss') {
      if (!cluster.isLost(node)) {
        node.corruptTail(action.fault);
      }
    } else {
      node.loseDisk();
      this.#watch(operator.repair(node));
    }
    this.#startLater(node, action.downMs);
  }

  #rollBackLater(node: SimNode, afterMs: number): void {
    const { cluster, operator } = this.#deps;
    const copy = cluster.isLost(node)
      ? null
      : {
          restore: node.snapshotDisk(),
          log: node.log.copy(),
          diskNumber: node.diskNumber,
          membership: node.lastMembership,
        };
    cluster.timeline.after(afterMs, () => {
      const isSurvivable = !operator.isShrinking && cluster.canLose(node, operator.coming);
      if (copy !== null && isSurvivable && !this.#isOver) {
        this.#during(ROLLBACK_TIMEOUTS * timeUnitMs(cluster.settings), () => rollBack(cluster, node, copy));
      }
    });
  }

  /** Moves only members, because bootstrapping nodes are given each other's addresses only once. */
  #move({ targets, downMs }: ActionOf<'move'>, random: SeededRandom): void {
    const { cluster } = this.#deps;
    const ids = findTargets(this.#deps.cluster, targets, random);
    for (const node of cluster.nodes) {
      if (!ids.has(node.id) || cluster.membership()?.nodes.has(node.id) !== true) {
        continue;
      }
      node.crash();
      node.port += 1;
      this.#startLater(node, downMs);
    }
  }

  #transfer(to: Target | null, random: SeededRandom): void {
    const node = to === null ? null : findTarget(this.#deps.cluster, to, random);
    if (to === null || node !== null) {
      this.#watch(this.#deps.operator.transfer(node));
    }
  }

  /** Reports an internal error of the simulator as a failure. */
  #watch(work: Promise<unknown>): void {
    work.catch((error: unknown) => {
      const message = error instanceof Error ? (error.stack ?? error.message) : String(error);
      this.#deps.cluster.fail({ message: `the simulator failed: ${message}`, isInvariant: false });
    });
  }

  #startLater(node: SimNode, ms: number): void {
    this.#deps.cluster.timeline.after(ms, () => {
      if (!this.#downForever.has(node)) {
        node.start();
      }
    });
  }

  /** Starts a fault, and ends it after `forMs` or when the cluster is healed. */
  #during(forMs: number, begin: () => () => void): void {
    const end = begin();
    const undo = (): void => {
      if (this.#undo.delete(undo)) {
        end();
      }
    };
    this.#undo.add(undo);
    this.#deps.cluster.timeline.after(forMs, undo);
  }
}
