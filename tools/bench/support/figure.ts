/** A figure is one measured quantity, with one sample per repeat. It becomes one row of the report. */

import { median } from '../../shared/percentile.ts';
import type { LoadResult } from './load.ts';

/** The expected value on a machine with two cores. A missed target is reported but does not fail the run. */
export type Target = { readonly atLeast: number } | { readonly atMost: number };

export interface Figure {
  /** The label, e.g. `propose 256 B, 64 in flight`; unique within its scenario. */
  readonly name: string;
  /** The unit of `values`, e.g. `ops/s`. */
  readonly unit: string;
  /** One sample per repeat. */
  readonly values: readonly number[];
  /** CPU microseconds of all participating processes, or those that the title names, per repeat; empty if not measured. */
  readonly cpuUsPerOperation: readonly number[];
  /** The median latency of each repeat; empty if not measured. */
  readonly p50Ms: readonly number[];
  readonly p99Ms: readonly number[];
  readonly target: Target | null;
}

/** Creates a figure without CPU or latency samples. */
export function plainFigure(
  name: string,
  unit: string,
  values: readonly number[],
  target: Target | null = null,
): Figure {
  return { name, unit, values, cpuUsPerOperation: [], p50Ms: [], p99Ms: [], target };
}

/** Creates a throughput figure, with the CPU time and latency per operation. */
export function loadFigure(name: string, runs: readonly LoadResult[], target: Target | null = null): Figure {
  return {
    name,
    unit: 'ops/s',
    values: runs.map(({ operations, seconds }) => operations / seconds),
    cpuUsPerOperation: runs.map(({ operations, cpuUs }) => cpuUs / operations),
    p50Ms: runs.map(({ p50Ms }) => p50Ms),
    p99Ms: runs.map(({ p99Ms }) => p99Ms),
    target,
  };
}

/** The median and range of a figure's samples. */
export interface Summary {
  readonly median: number;
  readonly min: number;
  readonly max: number;
}

/** @throws RangeError if `values` is empty */
export function summarize(values: readonly number[]): Summary {
  return { median: median(values), min: Math.min(...values), max: Math.max(...values) };
}
