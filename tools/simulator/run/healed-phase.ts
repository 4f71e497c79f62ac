/**
 * The liveness checks after all faults have ended. Within fixed time limits, the cluster must elect a leader, bring all
 * members to the same state, and serve writes and linearizable reads on every member.
 */
import type { NodeId } from '../../../packages/consensus/src/core/ids.ts';
import type { ClockSplit } from '../../../packages/consensus/src/core/rejection.ts';
import type { KvState } from '../../../test/support/kv.ts';
import { stateHash } from '../../../test/support/kv.ts';
import type { ClientCalls } from '../clients/client-calls.ts';
import type { Operator } from '../cluster/operator.ts';
import type { SimCluster } from '../cluster/sim-cluster.ts';
import type { SimNode } from '../cluster/sim-node.ts';
import type { SettledCall } from '../observation/client-call.ts';
import { timeUnitMs } from '../settings.ts';

/** Time limits in election timeouts (`electionTimeoutMaxMs`), each measured from the end of the previous step. */
export const HEALED_LIMITS: Readonly<{ elect: number; repair: number; converge: number; serve: number }> =
  Object.freeze({
    elect: 20,
    repair: 200,
    converge: 60,
    serve: 20,
  });

/** An idle node computes its checksum within this time. */
const CHECKSUM_MS = 1000;
/** Number of comparisons that may be inconclusive, for example because a node has just received a snapshot. */
const COMPARED_TIMES = 5;

/** A liveness property did not hold in time. */
export class LivenessFailure extends Error {
  readonly property: string;

  constructor(property: string, details: string) {
    super(`${property}: ${details}`);
    this.name = 'LivenessFailure';
    this.property = property;
  }
}

export interface HealedPhaseDeps {
  readonly cluster: SimCluster;
  readonly operator: Operator;
  readonly calls: ClientCalls;
  readonly downForever: ReadonlySet<SimNode>;
  /** The call timeout of the overload clients, or 0 if there was no overload. */
  readonly overloadTimeoutMs: number;
  readonly repairOverlooked: () => void;
  readonly onClocksCorrected: () => void;
  /** The watchers, which keep reading after the clients have stopped. */
  readonly watchers: { allowRetryOfRead(read: SettledCall): boolean } | null;
}

export class HealedPhase {
  readonly #deps: HealedPhaseDeps;
  readonly #unitMs: number;

  constructor(deps: HealedPhaseDeps) {
    this.#deps = deps;
    this.#unitMs = timeUnitMs(deps.cluster.settings);
  }

  /** The clients must have been stopped before this is called. */
  async run(): Promise<void> {
    const { cluster, operator, calls } = this.#deps;
    await this.#until('elects', HEALED_LIMITS.elect, () => this.#leader() !== null);
    await this.#until('is repaired', HEALED_LIMITS.repair, () => !operator.isBusy);
    // On a node that was removed without being notified, a call waits for a leader until its deadline.
    const callLimit = HEALED_LIMITS.repair + Math.ceil(this.#deps.overloadTimeoutMs / this.#unitMs);
    await this.#until('settles all calls', callLimit, () => !operator.isBusy && calls.openCount === 0);
    await this.#until('converges', HEALED_LIMITS.converge, () => this.#hasConverged());
    this.#compareStates();
    await this.#findWrongStates();
    for (const node of this.#members()) {
      await this.#serve(node);
    }
    await this.#until('converges again', HEALED_LIMITS.converge, () => this.#hasConverged());
    this.#compareStates();
    cluster.board.ended();
  }

  /** Returns the leader, if a quorum is in its term. */
  #leader(): SimNode | null {
    const leader = this.#deps.cluster.leader();
    const core = leader?.core;
    if (leader === null || core === null || core === undefined) {
      return null;
    }
    const { configs } = core.membership.effective.membership;
    const isFollower = (id: NodeId): boolean => this.#isFollowing(id, leader, core.hardState.term);
    return configs.every((config) => 2 * config.filter(isFollower).length > config.length) ? leader : null;
  }

  #isFollowing(id: NodeId, leader: SimNode, term: number): boolean {
    const { cluster } = this.#deps;
    return id === leader.id || (cluster.has(id) && cluster.node(id).core?.hardState.term === term);
  }

  #members(): readonly SimNode[] {
    const { cluster, downForever } = this.#deps;
    const ids = [...(cluster.membership()?.nodes.keys() ?? [])];
    return ids.map((id) => cluster.node(id)).filter((node) => !downForever.has(node));
  }

  #hasConverged(): boolean {
    this.#deps.repairOverlooked();
    this.#correctSplitClocks();
    if (this.#deps.operator.isBusy || this.#members().some(({ isDisputed }) => isDisputed)) {
      return false;
    }
    const leader = this.#leader();
    const core = leader?.core;
    if (leader === null || core === null || core === undefined) {
      return false;
    }
    const { committed, effective } = core.membership;
    const isDecided = committed === effective && effective.membership.configs.length === 1;
    const lastIndex = core.log.lastIndex;
    if (!isDecided || core.commitIndex !== lastIndex) {
      return false;
    }
    return this.#members().every((node) => {
      const other = node.core;
      // After `replaceState`, the state machine reapplies entries that the core already counts as applied.
      const appliedIndex = node.stateMachine?.lastApplied.index;
      return other !== null && appliedIndex === lastIndex && other.hardState.term === core.hardState.term;
    });
  }

  /** Wall clocks stay wrong after the faults, unless writes wait for an operator to correct them. */
  #correctSplitClocks(): void {
    const split = this.#leader()?.node?.raft.runtime.group.core.clockSplit ?? null;
    const members = this.#members();
    if (split !== null && needsCorrection(split, new Map(members.map(({ id, clock }) => [id, clock.aheadMs])))) {
      this.#deps.onClocksCorrected();
      for (const node of members) {
        node.jumpWallClock(-node.clock.aheadMs);
      }
    }
  }

  #compareStates(): void {
    const { cluster } = this.#deps;
    const expected = stateHash(cluster.board.committed.state as KvState);
    for (const node of this.#members()) {
      const { stateMachine } = node;
      if (stateMachine === null) {
        throw new LivenessFailure('converges', `node ${node.id} has no state`);
      }
      if (stateHash(stateMachine.state as KvState) === expected) {
        continue;
      }
      throw new StateMismatch(`node ${node.id} has a state that does not match the committed log`);
    }
  }

  /**
   * A diverged state must be detected after the next write, if a majority agrees on one state. The operator then
   * replaces states, and may keep the diverged one.
   */
  async #findWrongStates(): Promise<void> {
    const { cluster, calls } = this.#deps;
    const plan = { client: 0, timeoutMs: HEALED_LIMITS.serve * this.#unitMs, abortAfterMs: null };
    const request = { operation: 'set', key: 'rz', value: 0, expected: null, padding: 0 } as const;
    for (let written = 0; this.#hasMinority(); written += 1) {
      const leader = this.#leader();
      if (leader !== null) {
        await this.#finished(calls.write(leader, request, plan), cluster);
      } else {
        await cluster.after(this.#unitMs);
      }
      // A lagging node may receive the leader's state in a snapshot, and then has nothing to compare.
      await this.#until('converges once more', HEALED_LIMITS.converge, () => this.#hasConverged());
      await cluster.after(CHECKSUM_MS + 3 * this.#unitMs);
      if (written >= COMPARED_TIMES) {
        throw new LivenessFailure('finds wrong states', `not within ${written} entries\n${cluster.describe()}`);
      }
    }
  }

  /** True if some member's state differs from a state shared by a majority of both the voters and all members. */
  #hasMinority(): boolean {
    const members = this.#members();
    const voters = this.#deps.cluster.membership()?.configs.flat() ?? [];
    const isMajority = (divergence: unknown): boolean => {
      const agreeing = members
        .filter(({ stateMachine }) => stateMachine?.divergence === divergence)
        .map(({ id }) => id);
      const agreeingVoters = voters.filter((voter) => agreeing.includes(voter));
      return (
        agreeing.length < members.length &&
        2 * agreeing.length > members.length &&
        2 * agreeingVoters.length > voters.length
      );
    };
    return members.some(({ stateMachine }) => isMajority(stateMachine?.divergence));
  }

  async #serve(node: SimNode): Promise<void> {
    const { calls, cluster, watchers } = this.#deps;
    const plan = { client: 0, timeoutMs: HEALED_LIMITS.serve * this.#unitMs, abortAfterMs: null };
    const value = node.id;
    const request = { operation: 'set', key: 'rz', value, expected: null, padding: 0 } as const;
    const written = await this.#finished(calls.write(node, request, plan), cluster);
    if (written.outcome !== 'ok') {
      throw new LivenessFailure('serves', `a write on node ${node.id} fails with ${written.error}`);
    }
    const query = { key: 'rz', level: 'linearizable', atLeast: 0 } as const;
    let read = await this.#finished(calls.read(node, query, plan), cluster);
    if (watchers?.allowRetryOfRead(read)) {
      await cluster.after(this.#unitMs);
      read = await this.#finished(calls.read(node, query, plan), cluster);
    }
    const found = read.output?.type === 'read' ? read.output.value : null;
    if (found !== value) {
      throw new LivenessFailure('serves', `a read on node ${node.id} returns ${String(found)}, ${read.error}`);
    }
  }

  async #finished<T>(call: Promise<T>, cluster: SimCluster): Promise<T> {
    const limitMs = (HEALED_LIMITS.serve + 5) * this.#unitMs;
    const timeout = cluster.after(limitMs).then(() => {
      throw new LivenessFailure('serves', `a call did not settle within ${limitMs} ms`);
    });
    return await Promise.race([call, timeout]);
  }

  async #until(property: string, limit: number, condition: () => boolean): Promise<void> {
    const { cluster } = this.#deps;
    const { timeline } = cluster;
    const endMs = timeline.nowMs + limit * this.#unitMs;
    while (!condition()) {
      if (timeline.nowMs > endMs) {
        throw new LivenessFailure(property, `not within ${limit} election timeouts\n${cluster.describe()}`);
      }
      this.#deps.operator
        .replaceStates()
        .catch((error: unknown) => cluster.fail({ message: String(error), isInvariant: false }));
      await cluster.after(this.#unitMs / 20);
    }
  }
}

/**
 * True if the clocks are really over a minute apart, and no further voter will respond.
 * @param errorsMs - The error of the clock of each member that is not down forever.
 */
export function needsCorrection(
  { earlier, later, missing }: Pick<ClockSplit, 'earlier' | 'later' | 'missing'>,
  errorsMs: ReadonlyMap<NodeId, number>,
): boolean {
  const errorsOf = (ids: readonly NodeId[]): number[] => ids.flatMap((id) => errorsMs.get(id) ?? []);
  return errorsOf(missing).length === 0 && Math.min(...errorsOf(later)) - Math.max(...errorsOf(earlier)) > 60_000;
}

/** The members agree on the log, but not on the state. */
export class StateMismatch extends Error {
  constructor(message: string) {
    super(message);
    this.name = 'StateMismatch';
  }
}
