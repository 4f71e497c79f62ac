/** Keeps the recent write rate and latency, so that the dashboard can show history from before it was opened. */

import type { Environment } from '../base/environment.ts';
import { BUCKET_ENDS_MS } from '../base/telemetry/histogram.ts';
import type { LogIndex, NodeId } from '../core/ids.ts';
import type { Group } from '../engine/group.ts';

/** Write statistics for about two seconds. An idle period is represented by its first and last samples only. */
export interface ActivitySample {
  /** The sample's sequence number, which counts up from 1 while the node runs. */
  readonly number: number;
  /** The end of the interval by the node's wall clock, in ms since 1970. */
  readonly atMs: number;
  /** The rate at which the commit index advanced. Each request occupies one index. */
  readonly entriesPerSecond: number;
  /**
   * The 99th percentile of the callers' waiting time, rounded up to a histogram bucket; `null` if no write completed.
   * It covers the writes of all members while this node is the leader, and otherwise only this node's writes.
   */
  readonly latencyP99Ms: number | null;
}

const INTERVAL_MS = 2000;

/** The number of samples retained, which is enough for ten minutes of continuous writes. */
const SAMPLES_MAX = 300;

export interface ActivityDeps {
  readonly group: Group;
  /** The bucket counts of this node's write latency since it started. */
  readonly latencyCounts: () => readonly number[];
}

export class Activity {
  readonly #env: Environment;
  readonly #deps: ActivityDeps;
  readonly #samples: ActivitySample[] = [];
  #sampledMs: number;
  /** The entries up to this index belong to earlier samples, or were written before this node started. */
  #countedIndex: LogIndex;
  /** Each node's latest latency histogram, which counts all its writes since it started. */
  readonly #totals = new Map<NodeId, readonly number[]>();
  /** The latency histogram of the current interval, summed over the nodes; empty if no write has completed. */
  #counts: readonly number[] = [];

  constructor(env: Environment, deps: ActivityDeps) {
    this.#env = env;
    this.#deps = deps;
    this.#sampledMs = env.clock.nowMs();
    this.#countedIndex = deps.group.status.last.index;
    this.#totals.set(env.nodeId, []); // A baseline of zero, so that this node's first writes count too.
    this.#add(env.clock.wallMs(), 0, null);
  }

  /** The retained samples, oldest first. */
  get samples(): readonly ActivitySample[] {
    return this.#samples;
  }

  /**
   * Takes a node's cumulative latency counts, and adds their increase since the previous call to the current interval.
   * The first call for a node only sets the baseline.
   */
  addLatencies(nodeId: NodeId, totals: readonly number[]): void {
    const before = this.#totals.get(nodeId) ?? totals;
    this.#totals.set(nodeId, totals);
    if (totals.some((total, bucket) => total > (before[bucket] ?? 0))) {
      // The totals of a node that has restarted are lower than before.
      const added = totals.map((total, bucket) => Math.max(0, total - (before[bucket] ?? 0)));
      this.#counts = added.map((count, bucket) => count + (this.#counts[bucket] ?? 0));
    }
  }

  /** Call once per heartbeat interval. */
  tick(): void {
    const { nodeId, clock } = this.#env;
    const { group, latencyCounts } = this.#deps;
    const elapsedMs = clock.nowMs() - this.#sampledMs;
    if (elapsedMs < INTERVAL_MS) {
      return;
    }
    this.#sampledMs += elapsedMs;
    const { committed, catchUpIndex, role } = group.status;
    // A follower at index 100 reconnects to a leader that has committed 5000 (`catchUpIndex`). Counting the entries up
    // to 5000 would show a burst of writes that did not happen now.
    const lastOldIndex = Math.max(this.#countedIndex, catchUpIndex ?? 0);
    const entries = Math.max(0, committed.index - lastOldIndex);
    this.#countedIndex = Math.max(this.#countedIndex, committed.index);
    this.addLatencies(nodeId, latencyCounts());
    this.#record(entries, elapsedMs);
    this.#counts = [];
    // Drop the totals of removed members, and of all peers if this node is not the leader. Only a leader receives them,
    // so they would be out of date when this node leads again.
    for (const id of this.#totals.keys()) {
      const isReporting = role === 'leader' && group.status.membership.membership.nodes.has(id);
      if (id !== nodeId && !isReporting) {
        this.#totals.delete(id);
      }
    }
  }

  #record(entries: number, elapsedMs: number): void {
    const last = this.#samples.at(-1);
    const wasIdle = last?.entriesPerSecond === 0 && last.latencyP99Ms === null;
    if (wasIdle && entries === 0 && this.#counts.length === 0) {
      return;
    }
    const atMs = this.#env.clock.wallMs();
    const startedMs = atMs - elapsedMs;
    // Add the last sample of an idle period that had skipped samples. Half an interval allows for jitter of the ticks.
    const hasSkippedSamples = wasIdle && startedMs - last.atMs >= INTERVAL_MS / 2;
    if (hasSkippedSamples) {
      this.#add(startedMs, 0, null);
    }
    const entriesPerSecond = (1000 * entries) / elapsedMs;
    this.#add(atMs, Number(entriesPerSecond.toPrecision(4)), percentile99Ms(this.#counts));
  }

  #add(atMs: number, entriesPerSecond: number, latencyP99Ms: number | null): void {
    const number = (this.#samples.at(-1)?.number ?? 0) + 1;
    this.#samples.push({ number, atMs: Math.round(atMs), entriesPerSecond, latencyP99Ms });
    if (this.#samples.length > SAMPLES_MAX) {
      this.#samples.shift();
    }
  }
}

/** Returns the 99th percentile of a histogram. A value in the overflow bucket counts as the highest bound. */
function percentile99Ms(counts: readonly number[]): number | null {
  const total = counts.reduce((sum, count) => sum + count, 0);
  let remaining = Math.ceil(0.99 * total);
  for (const [bucket, count] of counts.entries()) {
    remaining -= count;
    if (remaining <= 0) {
      return BUCKET_ENDS_MS[Math.min(bucket, BUCKET_ENDS_MS.length - 1)] ?? null;
    }
  }
  return null;
}
