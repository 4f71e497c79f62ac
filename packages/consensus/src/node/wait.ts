/** Waits until a node is in a wanted condition, openraft's `Wait`: looked at after changes, as a rule after each one. */

import type { TimeLimit } from '../base/deadline.ts';
import { describeValue, TimeoutError } from '../base/errors.ts';
import { checkFunction, checkIndex, checkLogId, checkNodeId, checkNodeIds } from '../base/validation.ts';
import { isSameLogId, type LogId, type LogIndex, type NodeId } from '../core/ids.ts';
import { voterIds } from '../core/membership/membership.ts';
import type { Runtime } from '../engine/runtime.ts';
import type { RaftMetrics } from '../telemetry/metrics.ts';
import { checkMetric, compareMetric, describeMetric, type Metric, type Vote } from './metric.ts';

/**
 * Each method resolves with the first metrics that fulfil its condition, perhaps at once.
 * It rejects with `TimeoutError` naming the condition and what was seen last, with `StoppedError` or `FatalError` when
 * the node stops first, or with the reason of the signal.
 */
export class Wait {
  readonly #runtime: Runtime;
  readonly #options: TimeLimit;

  /** @internal */
  constructor(runtime: Runtime, options: TimeLimit) {
    this.#runtime = runtime;
    this.#options = options;
  }

  /** Until the predicate holds. `what` names it in the error. The predicate is called often: it must be quick. */
  async metrics(predicate: (metrics: RaftMetrics) => boolean, what: string = 'a condition'): Promise<RaftMetrics> {
    checkFunction('the predicate', predicate);
    const { signal, timeoutMs } = this.#options;
    const runtime = this.#runtime;
    let found: RaftMetrics | undefined;
    const holds = (read: () => RaftMetrics): boolean => {
      const metrics = read();
      if (predicate(metrics)) {
        found = metrics;
        return true;
      }
      runtime.assertRunning();
      return false;
    };
    await runtime.context.waiters.until(holds, timeoutMs, signal);
    if (found === undefined) {
      throw new TimeoutError(`waiting for ${what} (${lastSeen(runtime.metrics())})`, timeoutMs);
    }
    return found;
  }

  /** Until term and vote are exactly these. */
  vote(want: Vote): Promise<RaftMetrics> {
    return this.eq({ type: 'vote', value: want });
  }

  /** Until this node knows `leaderId` as leader; `null`: until it knows none. */
  async currentLeader(leaderId: NodeId | null): Promise<RaftMetrics> {
    if (leaderId !== null) {
      checkNodeId(leaderId);
    }
    const isLeader = ({ stopped, currentLeader }: RaftMetrics): boolean =>
      stopped === null && currentLeader === leaderId;
    return await this.metrics(isLeader, `leader ${String(leaderId)}`);
  }

  /** Until the log ends at `index` and all of it is applied. */
  async log(index: LogIndex): Promise<RaftMetrics> {
    checkIndex(index);
    return await this.metrics(
      (m) => m.lastLogIndex === index && m.lastApplied.index === index,
      `log ${index}, applied`,
    );
  }

  /** Until the log reaches `index` and is applied up to there. */
  async logAtLeast(index: LogIndex): Promise<RaftMetrics> {
    checkIndex(index);
    return this.appliedIndexAtLeast(index);
  }

  /** Until the log ends at `index`. */
  logIndex(index: LogIndex): Promise<RaftMetrics> {
    return this.eq({ type: 'last-log-index', value: index });
  }

  /** Until the log is so long, or longer. Its end need not be committed. */
  logIndexAtLeast(index: LogIndex): Promise<RaftMetrics> {
    return this.ge({ type: 'last-log-index', value: index });
  }

  /** Until exactly so much is applied; if it is more already, the wait times out. */
  appliedIndex(index: LogIndex): Promise<RaftMetrics> {
    return this.eq({ type: 'applied-index', value: index });
  }

  /** Until so much is applied, or more. */
  appliedIndexAtLeast(index: LogIndex): Promise<RaftMetrics> {
    return this.ge({ type: 'applied-index', value: index });
  }

  /** Until the node has this role; `'shutdown'` also resolves for a node that stopped for good. */
  async state(state: RaftMetrics['state']): Promise<RaftMetrics> {
    checkState(state);
    return await this.metrics((m) => m.state === state, `state ${state}`);
  }

  /** Until exactly these nodes are members, voters or learners. */
  async members(ids: readonly NodeId[]): Promise<RaftMetrics> {
    checkNodeIds(ids);
    return await this.metrics(
      (m) => isSameSet([...m.membership.membership.nodes.keys()], ids),
      `members ${ids.join(', ')}`,
    );
  }

  /** Until exactly these nodes are voters; during a joint config the voters of both sets count. */
  async voterIds(ids: readonly NodeId[]): Promise<RaftMetrics> {
    checkNodeIds(ids);
    return await this.metrics((m) => isSameSet(voterIds(m.membership.membership), ids), `voters ${ids.join(', ')}`);
  }

  /** Until the newest snapshot ends exactly here. */
  async snapshot(lastLogId: LogId): Promise<RaftMetrics> {
    checkLogId(lastLogId);
    return await this.metrics(
      (m) => isSameLogId(m.snapshot, lastLogId),
      describeMetric({ type: 'snapshot', value: lastLogId }),
    );
  }

  /** Until the log is purged exactly up to here. */
  async purged(upTo: LogId): Promise<RaftMetrics> {
    checkLogId(upTo);
    return await this.metrics((m) => isSameLogId(m.purged, upTo), describeMetric({ type: 'purged', value: upTo }));
  }

  /** Until the quantity has at least this value. */
  async ge(metric: Metric): Promise<RaftMetrics> {
    checkMetric(metric);
    return await this.metrics((m) => compareMetric(m, metric) >= 0, `${describeMetric(metric)} or more`);
  }

  /** Until the quantity has exactly this value. */
  async eq(metric: Metric): Promise<RaftMetrics> {
    checkMetric(metric);
    return await this.metrics((m) => compareMetric(m, metric) === 0, describeMetric(metric));
  }
}

const STATES: { readonly [State in RaftMetrics['state']]: true } = {
  follower: true,
  'pre-candidate': true,
  candidate: true,
  leader: true,
  learner: true,
  shutdown: true,
};

function checkState(state: RaftMetrics['state']): void {
  if (Object.hasOwn(STATES, state)) {
    return;
  }
  throw new TypeError(`there is no state ${describeValue(state)}; there are ${Object.keys(STATES).join(', ')}`);
}

function isSameSet(have: readonly NodeId[], want: readonly NodeId[]): boolean {
  const wanted = new Set(want);
  return have.length === wanted.size && have.every((id) => wanted.has(id));
}

function lastSeen({ id, state, currentTerm, currentLeader, lastLogIndex, lastApplied, ...m }: RaftMetrics): string {
  const { configs, nodes } = m.membership.membership;
  const voters = configs.map((config) => `{${config.join(',')}}`).join('+');
  return (
    `last seen on node ${id}: ${state}, term ${currentTerm}, leader ${String(currentLeader)}, last log ${lastLogIndex}, ` +
    `committed ${m.committed.index}, applied ${lastApplied.index}, snapshot ${m.snapshot.index}, purged ${m.purged.index}, ` +
    `voters ${voters}, members {${[...nodes.keys()].join(',')}}`
  );
}
