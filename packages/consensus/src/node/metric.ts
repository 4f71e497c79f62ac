/** The quantities that one can wait for: openraft's `Metric`. */

import { describeValue } from '../base/errors.ts';
import { checkIndex, checkLogId, checkNodeId, checkObject } from '../base/validation.ts';
import { compareLogIds, type LogId, type LogIndex, type NodeId, type Term } from '../core/ids.ts';
import type { RaftMetrics } from '../telemetry/metrics.ts';

/** A term and the vote given in it. */
export interface Vote {
  readonly term: Term;
  /** `null`: none was given. Less than any. */
  readonly votedFor: NodeId | null;
}

/** A quantity and the value it is compared with. */
export type Metric =
  | { readonly type: 'term'; readonly value: Term }
  | { readonly type: 'vote'; readonly value: Vote }
  | { readonly type: 'last-log-index'; readonly value: LogIndex }
  | { readonly type: 'applied'; readonly value: LogId }
  | { readonly type: 'applied-index'; readonly value: LogIndex }
  | { readonly type: 'snapshot'; readonly value: LogId }
  | { readonly type: 'purged'; readonly value: LogId };

/** Negative when the node is not there yet, 0 when it is, positive when it is beyond. */
export function compareMetric(metrics: RaftMetrics, metric: Metric): number {
  switch (metric.type) {
    case 'term':
      return metrics.currentTerm - metric.value;
    case 'vote':
      return compareVotes({ term: metrics.currentTerm, votedFor: metrics.votedFor }, metric.value);
    case 'last-log-index':
      return metrics.lastLogIndex - metric.value;
    case 'applied':
      return compareLogIds(metrics.lastApplied, metric.value);
    case 'applied-index':
      return metrics.lastApplied.index - metric.value;
    case 'snapshot':
      return compareLogIds(metrics.snapshot, metric.value);
    case 'purged':
      return compareLogIds(metrics.purged, metric.value);
  }
}

const CHECKS: { readonly [Type in Metric['type']]: (value: never) => void } = {
  term: checkIndex,
  vote: checkVote,
  'last-log-index': checkIndex,
  applied: checkLogId,
  'applied-index': checkIndex,
  snapshot: checkLogId,
  purged: checkLogId,
};

/** @throws TypeError, RangeError */
export function checkMetric(metric: Metric): void {
  checkObject('a quantity to wait for', metric);
  const { type, value } = metric;
  if (!Object.hasOwn(CHECKS, type)) {
    throw new TypeError(`there is no quantity ${describeValue(type)}; there are ${Object.keys(CHECKS).join(', ')}`);
  }
  // A cast: the check is that of the type, whatever the value is.
  CHECKS[type](value as never);
}

function checkVote(vote: Vote): void {
  checkObject('a vote', vote);
  checkIndex(vote.term);
  if (vote.votedFor !== null) {
    checkNodeId(vote.votedFor);
  }
}

/** `term 3`, `applied 3:17`: for messages. */
export function describeMetric({ type, value }: Metric): string {
  if (typeof value === 'number') {
    return `${type} ${value}`;
  }
  return 'index' in value ? `${type} ${value.term}:${value.index}` : `${type} ${value.term}:${String(value.votedFor)}`;
}

function compareVotes(a: Vote, b: Vote): number {
  return a.term === b.term ? (a.votedFor ?? 0) - (b.votedFor ?? 0) : a.term - b.term;
}
