/** Availability statistics: gaps between successful operations, and operation counts over time. */
import type { Operation } from 'zlayer-consensus-testing/linearizability';
import { percentile } from '../../shared/percentile.ts';

/** In milliseconds since the start of the history. */
export interface Span {
  readonly startMs: number;
  readonly endMs: number;
}

export interface Counts {
  readonly ok: number;
  readonly failed: number;
  readonly unknown: number;
}

/** The end of an operation. An operation with an unknown outcome has no end, so its start time is used. */
export interface EndedCall {
  readonly atMs: number;
  readonly type: keyof Counts;
}

/** Returns the ends of the operations in time order. */
export function endedCalls(operations: readonly Operation<unknown, unknown>[]): readonly EndedCall[] {
  const calls = operations.map((operation) => ({
    atMs: operation.type === 'unknown' ? operation.callAt : operation.returnAt,
    type: operation.type,
  }));
  return calls.toSorted((a, b) => a.atMs - b.atMs);
}

/** Returns the gaps between successive successes in time order, including those at the start and end of `whole`. */
export function successGaps(calls: readonly EndedCall[], whole: Span): readonly Span[] {
  const times = calls.filter(({ type, atMs }) => type === 'ok' && atMs > whole.startMs && atMs < whole.endMs);
  const ends = [...times.map(({ atMs }) => atMs), whole.endMs];
  return ends.map((endMs, index) => ({ startMs: index === 0 ? whole.startMs : (ends[index - 1] ?? 0), endMs }));
}

/** Returns the full length of the longest gap that overlaps the span. */
export function longestGapMs(gaps: readonly Span[], span: Span): number {
  let longest = 0;
  for (const { startMs, endMs } of gaps) {
    if (startMs < span.endMs && endMs > span.startMs) {
      longest = Math.max(longest, endMs - startMs);
    }
  }
  return longest;
}

export interface Percentiles {
  readonly p50: number;
  readonly p99: number;
  readonly max: number;
}

/** Returns `null` if there are no values. */
export function percentilesOf(values: readonly number[]): Percentiles | null {
  const sorted = values.toSorted((a, b) => a - b);
  if (sorted.length === 0) {
    return null;
  }
  return { p50: percentile(sorted, 0.5), p99: percentile(sorted, 0.99), max: percentile(sorted, 1) };
}

/** Counts the operations that ended within any of the spans. Each operation counts once. */
export function countIn(calls: readonly EndedCall[], spans: readonly Span[]): Counts {
  return countCalls(calls.filter(({ atMs }) => spans.some(({ startMs, endMs }) => atMs >= startMs && atMs < endMs)));
}

export function countCalls(calls: readonly EndedCall[]): Counts {
  const counts = { ok: 0, failed: 0, unknown: 0 };
  for (const { type } of calls) {
    counts[type] += 1;
  }
  return counts;
}

/** Counts the operations in each interval of `stepMs`. */
export function countSteps(calls: readonly EndedCall[], whole: Span, stepMs: number): readonly Counts[] {
  const steps = Math.max(1, Math.ceil((whole.endMs - whole.startMs) / stepMs));
  const rows = Array.from({ length: steps }, () => ({ ok: 0, failed: 0, unknown: 0 }));
  for (const { atMs, type } of calls) {
    const row = rows[Math.floor((atMs - whole.startMs) / stepMs)];
    if (row !== undefined) {
      row[type] += 1;
    }
  }
  return rows;
}
