/**
 * Offers more writes than the cluster's CPUs can apply. Only the excess may fail: it must be rejected with `BUSY`, the
 * other writes must succeed, and the leader must not be deposed.
 */

import type { LogIndex, NodeId, Term } from '../../../packages/consensus/src/core/ids.ts';
import type { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import type { ClientCalls } from '../clients/client-calls.ts';
import type { SimCluster } from '../cluster/sim-cluster.ts';
import type { SettledCall } from '../observation/client-call.ts';
import { timeUnitMs } from '../settings.ts';
import type { Counts } from '../tally.ts';
import type { FaultAction, FaultItem } from './fault-item.ts';

type OverloadAction = Extract<FaultAction, { type: 'overload' }>;

export interface OverloadsDeps {
  readonly cluster: SimCluster;
  readonly calls: ClientCalls;
  readonly schedule: readonly FaultItem[];
}

interface OverloadDeps extends OverloadsDeps {
  readonly random: SeededRandom;
  /** The terms in which the leader's `apply` was more than an election timeout behind, during any overload. */
  readonly laggingTerms: Set<Term>;
  /** The writes per millisecond that the other active overloads offer. */
  readonly othersPerMs: (own: Overload) => number;
}

/** The client ID of the overload's calls. */
const OVERLOAD_CLIENT = 99;

/** The start of a range of values that no other client writes. */
const FIRST_VALUE = 900_000_000;

/** A timeout that no admitted request should reach. */
const OVERLOAD_TIMEOUT_MS = 60_000;

/** The longest allowed time without a successful write, in election timeouts. */
const STALL_MAX = 2;

/** The allowed apply backlog, as a multiple of the writes offered during `maxQueueDelayMs`. */
const BACKLOG_MAX = 2;

/** All overloads of a run. */
export class Overloads {
  readonly #deps: OverloadsDeps;
  readonly #overloads: Overload[] = [];
  readonly #laggingTerms = new Set<Term>();

  constructor(deps: OverloadsDeps) {
    this.#deps = deps;
  }

  /** Starts an overload, and returns a function that ends it. */
  start(action: OverloadAction, random: SeededRandom): () => void {
    const othersPerMs = (own: Overload): number =>
      this.#overloads.reduce((sum, each) => sum + (each === own ? 0 : each.offeredPerMs), 0);
    const overload = new Overload({ ...this.#deps, random, laggingTerms: this.#laggingTerms, othersPerMs }, action);
    this.#overloads.push(overload);
    return () => overload.end();
  }

  /** The timeout of the overload's calls, or 0 if there was no overload. */
  get timeoutMs(): number {
    return this.#overloads.length === 0 ? 0 : OVERLOAD_TIMEOUT_MS;
  }

  /** Describes a failure beyond the excess load. `null` if there was none, or if other faults could explain it. */
  get problem(): string | null {
    return this.#checked.map(({ problem }) => problem).find((problem) => problem !== null) ?? null;
  }

  get situations(): Counts {
    return { 'overload without other faults': this.#checked.length };
  }

  get exemptions(): Counts {
    return {
      'overloaded leader has transferred leadership': Number(this.#checked.some((each) => each.hasExemptTransfer)),
    };
  }

  get #checked(): readonly Overload[] {
    return this.#deps.schedule.every(({ action }) => action.type === 'overload') ? this.#overloads : [];
  }
}

class Overload {
  readonly #deps: OverloadDeps;
  readonly #action: OverloadAction;
  readonly #settled: SettledCall[] = [];
  readonly #startMs: number;
  readonly #leader: { readonly term: Term; readonly id: number } | null;
  #endMs = Number.POSITIVE_INFINITY;
  #offered = 0;
  #backlogMax: LogIndex = 0;
  /** The highest rate of offered writes so far, including those of overlapping overloads. */
  #peakPerMs = 0;
  /** The commit indexes that each node has not applied yet, oldest first, with the time before they were seen. */
  readonly #unapplied = new Map<NodeId, { readonly index: LogIndex; readonly sinceMs: number }[]>();

  constructor(deps: OverloadDeps, action: OverloadAction) {
    this.#deps = deps;
    this.#action = action;
    this.#startMs = deps.cluster.timeline.nowMs;
    this.#leader = leaderOf(deps.cluster);
    this.#setCosts(action);
    this.#offer();
    this.#measureApplyLag();
  }

  /** Returns to the normal load. */
  end(): void {
    this.#endMs = this.#deps.cluster.timeline.nowMs;
    this.#setCosts(null);
  }

  /** The writes per millisecond that this overload currently offers. */
  get offeredPerMs(): number {
    return this.#endMs === Number.POSITIVE_INFINITY ? this.#action.times / this.#action.msPerApply : 0;
  }

  get hasExemptTransfer(): boolean {
    const { cluster, laggingTerms } = this.#deps;
    const { elections, promises } = cluster.board;
    const leaders = this.#leader === null ? [] : elections.leadersSince(this.#leader.term);
    return areTransfersOfLaggingLeaders(leaders, laggingTerms, (id, term) => promises.wasRequested(id, term));
  }

  /** Describes a violated expectation, assuming that no other fault was active, or returns `null`. */
  get problem(): string | null {
    if (this.#leader === null) {
      return null;
    }
    const now = leaderOf(this.#deps.cluster);
    if (now?.term !== this.#leader.term && !this.hasExemptTransfer) {
      return `the leader of term ${this.#leader.term} was lost, now it is term ${now?.term}`;
    }
    // A node that has not joined its cluster yet returns NO_CLUSTER under any load.
    const failed = this.#settled.filter(({ outcome }) => outcome !== 'ok');
    const wrong = failed.find(({ error }) => error !== 'BUSY' && error !== 'NO_CLUSTER');
    if (wrong !== undefined) {
      return `call ${wrong.id} on node ${wrong.node} failed with ${wrong.error} instead of succeeding or being rejected with BUSY`;
    }
    return this.#stall() ?? this.#backlog();
  }

  #stall(): string | null {
    const { cluster, calls } = this.#deps;
    const unitMs = timeUnitMs(cluster.settings);
    // Count the writes of all clients, since some of them were queued earlier.
    const done = calls.history.filter(({ outcome, input }) => outcome === 'ok' && input.type === 'write');
    const times = done.map(({ returnMs }) => returnMs).filter((ms) => ms > this.#startMs && ms < this.#endMs);
    let lastMs = this.#startMs;
    for (const atMs of [...times, this.#endMs]) {
      if (atMs - lastMs > STALL_MAX * unitMs) {
        return `with ${this.#offered} writes offered none succeeded between ${lastMs} and ${atMs} ms`;
      }
      lastMs = atMs;
    }
    return null;
  }

  #backlog(): string | null {
    const { maxQueueDelayMs = 500 } = this.#deps.cluster.settings.config;
    const limit = Math.ceil(BACKLOG_MAX * maxQueueDelayMs * this.#peakPerMs);
    return this.#backlogMax <= limit
      ? null
      : `${this.#backlogMax} entries waited for a state machine; the limit is ${limit}`;
  }

  #setCosts(action: OverloadAction | null): void {
    const { cluster } = this.#deps;
    cluster.network.arrivalCostMs = action?.msPerMessage ?? 0;
    for (const { stateMachine } of cluster.nodes) {
      if (stateMachine !== null) {
        stateMachine.cost = action === null ? null : { msPerEntry: action.msPerApply, isBlocking: true };
      }
    }
  }

  /** Offers writes at a fixed rate, regardless of how many are pending (an open-loop load). */
  #offer(): void {
    const { cluster, calls, random } = this.#deps;
    if (this.#endMs !== Number.POSITIVE_INFINITY) {
      return;
    }
    const nodes = cluster.upNodes().filter(({ core }) => core?.leaderId !== null);
    if (nodes.length > 0) {
      this.#offered += 1;
      const request = {
        operation: 'set',
        key: 'r0',
        value: FIRST_VALUE + this.#offered,
        expected: null,
        padding: 0,
      } as const;
      const plan = { client: OVERLOAD_CLIENT, timeoutMs: OVERLOAD_TIMEOUT_MS, abortAfterMs: null };
      void calls.write(random.pick(nodes), request, plan).then((call) => this.#settled.push(call));
    }
    this.#peakPerMs = Math.max(this.#peakPerMs, this.offeredPerMs + this.#deps.othersPerMs(this));
    for (const { core } of nodes) {
      // While a node installs a snapshot, its log starts after its applied index. It never applies the entries between.
      const backlog = core ? core.log.lastIndex - Math.max(core.applied.index, core.log.purged.index) : 0;
      this.#backlogMax = Math.max(this.#backlogMax, backlog);
    }
    cluster.timeline.after(this.#action.msPerApply / this.#action.times, () => this.#offer());
  }

  /**
   * Uses the leader's clock and indexes, but not its own measurement, which could be the bug. It continues after the
   * overload until the leader has applied its log, because the admitted writes may be committed only then.
   */
  #measureApplyLag(): void {
    const { cluster, laggingTerms } = this.#deps;
    const leader = cluster.leader()?.core;
    const intervalMs = this.#action.msPerApply;
    if (cluster.timeline.nowMs < this.#endMs || !leader || leader.applied.index < leader.log.lastIndex) {
      cluster.timeline.after(intervalMs, () => this.#measureApplyLag());
    }
    // Followers are measured too, because a new leader may already be behind.
    for (const { id, core, node } of cluster.upNodes()) {
      if (!leader || !core || !node) {
        continue;
      }
      const { clock, config } = node.raft.runtime.env;
      const seen = [
        ...(this.#unapplied.get(id) ?? []),
        { index: leader.commitIndex, sinceMs: clock.nowMs() - intervalMs },
      ];
      const unapplied = seen.filter(({ index }) => index > core.applied.index);
      this.#unapplied.set(id, unapplied);
      const lagMs = clock.nowMs() + intervalMs - (unapplied[0]?.sinceMs ?? Number.POSITIVE_INFINITY);
      if (core === leader && lagMs > config.electionTimeoutMaxMs) {
        laggingTerms.add(core.hardState.term);
      }
    }
  }
}

function leaderOf(cluster: SimCluster): { readonly term: Term; readonly id: number } | null {
  const leader = cluster.leader();
  return leader?.core ? { term: leader.core.hardState.term, id: leader.id } : null;
}

/**
 * A leader may transfer its leadership, but only if its `apply` was more than an election timeout behind. This must
 * explain every change among `leaders`. The target may need several terms to win, if its disk is slow.
 */
export function areTransfersOfLaggingLeaders(
  leaders: readonly { readonly term: Term; readonly id: NodeId }[],
  laggingTerms: ReadonlySet<Term>,
  wasRequested: (id: NodeId, term: Term) => boolean,
): boolean {
  return (
    leaders.length > 1 &&
    leaders.every(({ term }, position) => {
      const next = leaders[position + 1];
      return next === undefined || (laggingTerms.has(term) && wasRequested(next.id, term + 1));
    })
  );
}
