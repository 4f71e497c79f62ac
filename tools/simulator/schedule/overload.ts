/**
 * More writes than the cluster can do, on machines whose processors take their time. It costs the excess and nothing else:
 * what is too much is refused as such, the rest is done, and the leader stays.
 */
import type { LogIndex, Term } from '../../../packages/consensus/src/core/ids.ts';
import type { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import type { ClientCalls } from '../clients/client-calls.ts';
import type { SettledCall } from '../observation/client-call.ts';
import { timeUnitMs } from '../settings.ts';
import type { SimCluster } from '../world/sim-cluster.ts';
import type { FaultAction, FaultItem } from './fault-item.ts';

type OverloadAction = Extract<FaultAction, { type: 'overload' }>;

export interface OverloadsParts {
  readonly cluster: SimCluster;
  readonly calls: ClientCalls;
  readonly schedule: readonly FaultItem[];
}

interface OverloadParts extends OverloadsParts {
  readonly random: SeededRandom;
}

/** Names the crowd among the clients. */
const CROWD = 99;

/** Values that no other client writes. */
const FIRST_VALUE = 900_000_000;

/** So long no request waits that was taken. */
const CROWD_PATIENCE_MS = 60_000;

/** A time without any success, in election timeouts. */
const SILENCE_MAX = 2;

/** What may wait to be applied, in terms of what comes in the time after which more is refused. */
const BACKLOG_MAX = 2;

/** All overloads of a run. */
export class Overloads {
  readonly #parts: OverloadsParts;
  readonly #overloads: Overload[] = [];

  constructor(parts: OverloadsParts) {
    this.#parts = parts;
  }

  /** Returns what ends it. */
  start(action: OverloadAction, random: SeededRandom): () => void {
    const overload = new Overload({ ...this.#parts, random }, action);
    this.#overloads.push(overload);
    return () => overload.end();
  }

  /** How long their callers wait. */
  get patienceMs(): number {
    return this.#overloads.length === 0 ? 0 : CROWD_PATIENCE_MS;
  }

  /** What they did besides their excess. `null`: nothing, or other faults may have done it. */
  get problem(): string | null {
    const isAlone = this.#parts.schedule.every(({ action }) => action.type === 'overload');
    return isAlone ? (this.#overloads.map(({ problem }) => problem).find((problem) => problem !== null) ?? null) : null;
  }
}

class Overload {
  readonly #parts: OverloadParts;
  readonly #action: OverloadAction;
  readonly #settled: SettledCall[] = [];
  readonly #startMs: number;
  readonly #leader: { readonly term: Term; readonly id: number } | null;
  #endMs = Number.POSITIVE_INFINITY;
  #offered = 0;
  #backlogMax: LogIndex = 0;

  constructor(parts: OverloadParts, action: OverloadAction) {
    this.#parts = parts;
    this.#action = action;
    this.#startMs = parts.cluster.timeline.nowMs;
    this.#leader = leaderOf(parts.cluster);
    this.#setCosts(action);
    this.#offer();
  }

  /** The load is as usual again. */
  end(): void {
    this.#endMs = this.#parts.cluster.timeline.nowMs;
    this.#setCosts(null);
  }

  /** What was not as it should be, if nothing else disturbed the cluster; `null`: all was. */
  get problem(): string | null {
    if (this.#leader === null) {
      return null;
    }
    const now = leaderOf(this.#parts.cluster);
    if (now?.term !== this.#leader.term) {
      return `the leader of term ${this.#leader.term} was lost, now it is term ${now?.term}`;
    }
    // A node that has not heard of its cluster yet says so under any load.
    const failed = this.#settled.filter(({ outcome }) => outcome !== 'ok');
    const wrong = failed.find(({ error }) => error !== 'BUSY' && error !== 'NO_CLUSTER');
    if (wrong !== undefined) {
      return `call ${wrong.id} on node ${wrong.node} was neither done nor refused as too much, but failed with ${wrong.error}`;
    }
    return this.#silence() ?? this.#backlog();
  }

  #silence(): string | null {
    const { cluster, calls } = this.#parts;
    const unitMs = timeUnitMs(cluster.settings);
    // Whoever wrote it: others wait longer already.
    const done = calls.history.filter(({ outcome, input }) => outcome === 'ok' && input.type === 'write');
    const times = done.map(({ returnMs }) => returnMs).filter((ms) => ms > this.#startMs && ms < this.#endMs);
    let lastMs = this.#startMs;
    for (const atMs of [...times, this.#endMs]) {
      if (atMs - lastMs > SILENCE_MAX * unitMs) {
        return `with ${this.#offered} writes offered none was done between ${lastMs} and ${atMs} ms`;
      }
      lastMs = atMs;
    }
    return null;
  }

  #backlog(): string | null {
    const { maxQueueDelayMs = 500 } = this.#parts.cluster.settings.config;
    const { times, msPerApply } = this.#action;
    const limit = Math.ceil((BACKLOG_MAX * maxQueueDelayMs * times) / msPerApply);
    return this.#backlogMax <= limit ? null : `${this.#backlogMax} entries waited for a state machine, not ${limit}`;
  }

  #setCosts(action: OverloadAction | null): void {
    const { cluster } = this.#parts;
    cluster.fabric.arrivalCostMs = action?.msPerMessage ?? 0;
    for (const { stateMachine } of cluster.nodes) {
      if (stateMachine !== null) {
        stateMachine.cost = action === null ? null : { msPerEntry: action.msPerApply, isBlocking: true };
      }
    }
  }

  /** At its own pace, however many still wait: that is what makes it too much. */
  #offer(): void {
    const { cluster, calls, random } = this.#parts;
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
      const plan = { client: CROWD, timeoutMs: CROWD_PATIENCE_MS, abortAfterMs: null };
      void calls.write(random.pick(nodes), request, plan).then((call) => this.#settled.push(call));
    }
    for (const { core } of nodes) {
      this.#backlogMax = Math.max(this.#backlogMax, (core?.log.lastIndex ?? 0) - (core?.applied.index ?? 0));
    }
    cluster.timeline.after(this.#action.msPerApply / this.#action.times, () => this.#offer());
  }
}

function leaderOf(cluster: SimCluster): { readonly term: Term; readonly id: number } | null {
  const leader = cluster.leader();
  return leader?.core ? { term: leader.core.hardState.term, id: leader.id } : null;
}
