/**
 * Accumulates a node's counters, histograms and recent events, and forwards measurements to the application's observer.
 */

import type { Clock } from '../../base/ports/clock.ts';
import type { Logger, Observer } from '../../base/ports/telemetry.ts';
import { CommandTallies } from '../../base/telemetry/command-tallies.ts';
import type { Events, NodeEvent } from '../../base/telemetry/events.ts';
import { Histogram } from '../../base/telemetry/histogram.ts';
import type { NodeId } from '../../core/ids.ts';
import { type EventSource, lineOf } from './event-messages.ts';

/** Receives each duration as it is measured, in ms. */
type RecordListener = (name: string, ms: number) => void;

/** A recent event, worded as in the log. */
export interface HistoryLine {
  /** The line's sequence number, which counts up from 1 while the node runs. */
  readonly number: number;
  /** The time of the event by the node's wall clock, in ms since 1970. */
  readonly atMs: number;
  readonly level: keyof Logger;
  readonly message: string;
}

/** The number of lines retained. */
const HISTORY_MAX = 200;

/**
 * Events that can occur every second, and would push elections and faults out of the history. The history takes an
 * identical line of these types only once per `RECURRING_MS`.
 */
const RECURRING: ReadonlySet<NodeEvent['type']> = new Set([
  'slow',
  'action-requested',
  'action-completed',
  'effect-failed',
  'command-refused',
  'effect-result-dropped',
  'timer-delayed',
  'command-rejected',
]);
const RECURRING_MS = 60_000;

export class MetricsRegistry implements Observer {
  /** The observer does not receive these, because they change with every command. */
  readonly commands: CommandTallies = new CommandTallies();
  readonly #observer: Observer;
  readonly #counts = new Map<string, number>();
  readonly #durations = new Map<string, Histogram>();
  readonly #listeners = new Set<RecordListener>();
  #leaderId: NodeId | null = null;
  #leaderSinceMs: number | null = null;
  readonly #history: HistoryLine[] = [];
  #lastLineNumber = 0;
  /** The members after the last committed membership change; `null` before the first change. */
  #members: ReadonlyMap<NodeId, unknown> | null = null;

  constructor(observer: Observer) {
    this.#observer = observer;
  }

  /** The counters, by name. */
  get counts(): ReadonlyMap<string, number> {
    return this.#counts;
  }

  /** The histograms, by name. */
  get durations(): ReadonlyMap<string, Histogram> {
    return this.#durations;
  }

  /** The bucket counts of the latency of writes since the start. */
  latencyCounts(): readonly number[] {
    return [...(this.#durations.get('propose.ms')?.counts ?? [])];
  }

  count(name: string, count: number): void {
    this.#counts.set(name, (this.#counts.get(name) ?? 0) + count);
    this.#observer.count(name, count);
  }

  record(name: string, value: number): void {
    let histogram = this.#durations.get(name);
    if (histogram === undefined) {
      // Do not recreate the histogram of a removed peer, which gets heartbeats until it has learned of its removal.
      if (this.#isOfRemovedPeer(name)) {
        return;
      }
      histogram = new Histogram();
      this.#durations.set(name, histogram);
    }
    histogram.add(value);
    this.#observer.record(name, value);
    if (this.#listeners.size > 0) {
      for (const listener of this.#listeners) {
        listener(name, value);
      }
    }
  }

  /** Subscribes to durations. Returns a function that unsubscribes. */
  listen(listener: RecordListener): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  /** The most recent events, oldest first. */
  get history(): readonly HistoryLine[] {
    return this.#history;
  }

  /** When this node learned of its leader, in ms since 1970; `null` while it knows none. */
  get leaderSinceMs(): number | null {
    return this.#leaderSinceMs;
  }

  /** Counts the node's events, and retains the most recent ones. */
  follow(events: Events, node: EventSource & { readonly clock: Pick<Clock, 'wallMs'> }): void {
    events.listen((event) => {
      const atMs = node.clock.wallMs();
      this.count(`event.${event.type}`, 1);
      this.#noteLeader(event, atMs);
      if (event.type === 'membership-changed' && event.isCommitted) {
        this.#dropRemovedPeers(event.membership.membership.nodes);
      }
      // Failed requests stay out of the history. They can be numerous, and say nothing about the health of the cluster.
      // Their lines also name local files, which must not reach a remote reader.
      if (event.type === 'request-failed' || 'isLogOnly' in event) {
        return;
      }
      const line = lineOf(event, node);
      if (line === null) {
        return;
      }
      const isRepeated = RECURRING.has(event.type) && this.#isRecent(line.message, atMs);
      if (!isRepeated) {
        this.#lastLineNumber += 1;
        this.#history.push({ number: this.#lastLineNumber, atMs, level: line.level, message: line.message });
      }
      if (this.#history.length > HISTORY_MAX) {
        this.#history.shift();
      }
    });
  }

  #dropRemovedPeers(members: ReadonlyMap<NodeId, unknown>): void {
    this.#members = members;
    for (const byName of [this.#counts, this.#durations]) {
      for (const name of [...byName.keys()].filter((each) => this.#isOfRemovedPeer(each))) {
        byName.delete(name);
      }
    }
  }

  /** True if the measurement concerns a removed peer. A peer's ID is part of the name, as in `round-trip.2.ms`. */
  #isOfRemovedPeer(name: string): boolean {
    const peer = /\.(\d+)\./.exec(name)?.[1];
    return peer !== undefined && this.#members?.has(Number(peer)) === false;
  }

  #isRecent(message: string, nowMs: number): boolean {
    return this.#history.some((line) => line.message === message && Math.abs(nowMs - line.atMs) < RECURRING_MS);
  }

  #noteLeader(event: NodeEvent, atMs: number): void {
    if (event.type !== 'role-changed') {
      return;
    }
    const { leaderId } = event;
    if (leaderId === null) {
      this.#leaderSinceMs = null;
      return;
    }
    this.#leaderSinceMs ??= atMs;
    if (leaderId !== this.#leaderId) {
      this.#leaderSinceMs = atMs;
      this.#leaderId = leaderId;
      this.count('leader.changed', 1);
    }
  }
}
