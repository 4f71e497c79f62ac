/**
 * The implementation of query watches that nodes, clients and hosts of groups share. Equal queries form one topic,
 * which holds only its latest result. The owner of a `WatchSet` decides when and how a topic is read, and the set
 * delivers the results.
 */

import { isDeepStrictEqual } from 'node:util';
import { whenAborted } from '../../base/abort.ts';
import { BusyError, StoppedError, TimeoutError } from '../../base/errors.ts';
import type { Clock, TimerHandle, Timers } from '../../base/ports/clock.ts';
import { sleep } from '../../base/retry.ts';
import { Slices } from '../../base/slices.ts';
import { withoutCaller } from '../../base/system/async-context.ts';
import { copyOfData, copyOfWatched } from '../../data/copy-data.ts';

/** How current a watch is. A watch waits through outages, so an outage does not show as an error of its iterator. */
export interface Freshness {
  /** The time in ms since the watched state was last known to be current; `Infinity` if it never was. */
  readonly staleMs: number;
  /** Why the watch is out of contact with its cluster, or `null`. */
  readonly error: Error | null;
}

/**
 * Yields the current result of a query, and then each result that differs by value from the previous result. It may
 * skip results, but never goes back, and always reaches the latest. The watch starts with the first `next()`.
 *
 * Every result is a copy, and must be plain data: an instance of a class ends the watch with a `TypeError`. The comparison
 * ignores the order of the entries in an object, a `Map` or a `Set`.
 *
 * The iterator throws the signal's reason, the error of the query, `BUSY` if there are too many watches, and `FATAL` if
 * its own node fails. Until it has its first result, it also throws the errors of a read. It ends when its node or
 * client stops.
 */
export interface Watch<Result> extends AsyncIterator<Result, void, undefined> {
  [Symbol.asyncIterator](): Watch<Result>;
  /** Tells whether the watch is out of contact with its cluster, and for how long. */
  freshness(): Freshness;
}

/** The maximum number of watches on one node, host or client. */
const WATCHES_MAX = 65_536;

/**
 * After a round of work for watches, the next round waits for this multiple of the round's duration. That leaves most
 * of the CPU to the cluster.
 */
const PAUSE_FACTOR = 3;
const PAUSE_MAX_MS = 400;

export interface TopicResult {
  /** The query's result. All subscribers share it, so it must not be modified. */
  readonly value: unknown;
  /** Identifies the result. It is unique in its `WatchSet`, and greater than 0. */
  readonly number: number;
  /** The number of the topic's previous result, from which this one differs. */
  readonly previousNumber: number;
  /** The value encoded for remote subscribers; `null` until the first of them needs it. */
  encoded: Uint8Array | null;
}

/** One query and its subscribers. `source` is whatever the owner needs in order to read it. */
export interface Topic<Source> {
  readonly key: unknown;
  readonly source: Source;
  readonly subscribers: Set<Subscription>;
  result: TopicResult | null;
  failure: { readonly error: unknown } | null;
  /** When the latest completed read began, as a number from `WatchSet.nextSequence`. */
  readAt: number;
  /**
   * The greatest `joinedAt` of the topic's subscriptions. If it is after `readAt`, a subscriber is waiting for another
   * read.
   */
  wantedAt: number;
}

/** One subscriber's registration with a topic. */
export interface Subscription {
  readonly topic: Topic<unknown>;
  /** The subscriber accepts only reads that begin at or after this number from `nextSequence`; 0 if it accepts any. */
  readonly joinedAt: number;
  /** Called after the topic has changed. */
  readonly notify: () => void;
}

/** Returns the result that the subscriber may see now, or `null`. @throws the error of the topic */
export function resultOf({ topic, joinedAt }: Subscription): TopicResult | null {
  if (topic.failure !== null) {
    throw topic.failure.error;
  }
  return topic.readAt >= joinedAt ? topic.result : null;
}

export interface WatchSetDeps<Source> {
  readonly clock: Clock;
  readonly timers: Timers;
  /**
   * How long a topic outlives its last subscriber. A client's subscription ends with each long poll, so the topic must
   * survive until the next poll.
   */
  readonly lingerMs: number;
  /**
   * Called when a subscriber has joined. The owner must read the topic if it is new, or if its `wantedAt` is after
   * `readAt`.
   */
  readonly onJoin: (topic: Topic<Source>) => void;
  readonly onDrop: (topic: Topic<Source>) => void;
  readonly freshnessOf: (topic: Topic<Source>) => Freshness;
}

/** Joins a topic for one watch. `signal` aborts when the watch ends. */
export type Subscribe = (notify: () => void, signal: AbortSignal) => Subscription | Promise<Subscription>;

/** The topics that are being watched. It delivers their results to the subscribers. */
export class WatchSet<Source> {
  readonly topics: Map<unknown, Topic<Source>> = new Map();
  readonly #deps: WatchSetDeps<Source>;
  readonly #slices: Slices;
  /** The topics without subscribers, each with the time at which it is dropped, earliest first. */
  readonly #idle = new Map<Topic<Source>, number>();
  /** The topics whose subscribers have yet to be notified. */
  readonly #changed = new Set<Topic<Source>>();
  readonly #closing = new AbortController();
  #delivering: Promise<void> | null = null;
  #dropTimer: TimerHandle | null = null;
  #subscriberCount = 0;
  #sequence = 0;

  constructor(deps: WatchSetDeps<Source>) {
    this.#deps = deps;
    this.#slices = new Slices(deps.clock, deps.timers);
  }

  /** Aborts at `close`. */
  get signal(): AbortSignal {
    return this.#closing.signal;
  }

  /** The number of watches. A topic without subscribers counts as one, because a client leaves it between two polls. */
  get watchCount(): number {
    return this.#subscriberCount + this.#idle.size;
  }

  /** Returns a number that is greater than all earlier ones. It orders joins, the beginnings of reads, and results. */
  nextSequence(): number {
    this.#sequence += 1;
    return this.#sequence;
  }

  /**
   * Subscribes to the topic `key`, which is created if necessary.
   * @throws BusyError (`watches`), the error of `createSource`, and the reason of `close`
   */
  join(key: unknown, createSource: () => Source, joinedAt: number, notify: () => void): Subscription {
    this.signal.throwIfAborted();
    if (this.#subscriberCount >= WATCHES_MAX) {
      throw new BusyError('watches', `${WATCHES_MAX} watches are open; end some, or use another node or client`);
    }
    const topic = this.topics.get(key) ?? this.#create(key, createSource());
    const subscription = { topic, joinedAt, notify };
    topic.subscribers.add(subscription);
    topic.wantedAt = Math.max(topic.wantedAt, joinedAt);
    this.#subscriberCount += 1;
    this.#idle.delete(topic);
    withoutCaller(() => this.#deps.onJoin(topic));
    return subscription;
  }

  /** Ends a subscription. Idempotent. */
  leave(subscription: Subscription): void {
    // Safe: the subscription is from `join`.
    const topic = subscription.topic as Topic<Source>;
    const wasSubscribed = topic.subscribers.delete(subscription);
    if (wasSubscribed) {
      this.#subscriberCount -= 1;
      if (topic.subscribers.size === 0 && this.topics.get(topic.key) === topic) {
        this.#idle.set(topic, this.#deps.clock.nowMs() + this.#deps.lingerMs);
        // The end of a poll leaves all its topics at once. One look at the oldest ones is enough.
        if (this.#dropTimer === null) {
          this.#dropIdle();
        }
      }
    }
  }

  /** Records the result of a read that began at the sequence `readAt`. The topic fails unless `value` is plain data. */
  publish(topic: Topic<Source>, readAt: number, value: unknown): void {
    const { result } = topic;
    try {
      // The comparison may throw too: it calls getters.
      if (result === null || !isDeepStrictEqual(result.value, value)) {
        const previousNumber = result?.number ?? 0;
        topic.result = { value: copyOfWatched(value), number: this.nextSequence(), previousNumber, encoded: null };
        this.#notify(topic);
      }
    } catch (error) {
      this.fail(topic, error);
    }
    this.confirm(topic, readAt);
  }

  /** Records that a read which began at `readAt` would have returned the topic's current result. */
  confirm(topic: Topic<Source>, readAt: number): void {
    if (topic.wantedAt > topic.readAt) {
      this.#notify(topic);
    }
    topic.readAt = Math.max(topic.readAt, readAt);
  }

  /** Ends the watches of a topic with an error. A later watch of the same query creates a new topic. */
  fail(topic: Topic<Source>, error: unknown): void {
    topic.failure ??= { error };
    this.#notify(topic);
    this.#drop(topic);
  }

  /** Ends all watches: normally if the code of `reason` is `STOPPED`, and otherwise with that error. */
  close(reason: unknown): void {
    this.#closing.abort(reason);
    this.#dropTimer?.cancel();
    for (const topic of this.topics.values()) {
      this.#drop(topic);
    }
  }

  freshnessOf({ topic }: Subscription): Freshness {
    // Safe: the subscription is from `join`.
    return this.#deps.freshnessOf(topic as Topic<Source>);
  }

  /**
   * Resolves in this turn of the event loop if the time slice that all watches share has time left; otherwise later.
   */
  whenInBudget(): Promise<void> {
    return this.#slices.whenInBudget();
  }

  /** True if the time slice is used up. A task that runs several steps after one `whenInBudget` must then call it again. */
  get isOverBudget(): boolean {
    return this.#slices.isOver;
  }

  /** Waits until all results are delivered, and then pauses in proportion to the time since `startedMs`. */
  async pauseAfter(startedMs: number): Promise<void> {
    const { clock, timers } = this.#deps;
    await this.#delivering;
    const pauseMs = Math.min(PAUSE_FACTOR * (clock.nowMs() - startedMs), PAUSE_MAX_MS);
    if (pauseMs >= 1) {
      // The sleep fails only when the set is closed. A timer would then keep the process from exiting.
      await sleep(timers, pauseMs, this.signal).catch(() => undefined);
    } else {
      await new Promise<void>((resolve) => timers.scheduleImmediate(resolve));
    }
  }

  /**
   * Returns the application's iterator.
   * @param timeoutMs - The longest wait for the first result after `subscribe` has resolved, or `null` for no limit.
   * @throws the reason of `close`
   */
  watch<Result>(subscribe: Subscribe, signal: AbortSignal | undefined, timeoutMs: number | null): Watch<Result> {
    this.signal.throwIfAborted();
    return new Watcher<Result>({ set: this, timers: this.#deps.timers, subscribe, signal, timeoutMs });
  }

  #create(key: unknown, source: Source): Topic<Source> {
    const [oldest] = this.#idle.keys();
    if (oldest !== undefined && this.topics.size >= WATCHES_MAX) {
      this.#drop(oldest);
    }
    const subscribers = new Set<Subscription>();
    const topic = { key, source, subscribers, result: null, failure: null, readAt: 0, wantedAt: 0 };
    this.topics.set(key, topic);
    return topic;
  }

  #drop(topic: Topic<Source>): void {
    this.#idle.delete(topic);
    if (this.topics.get(topic.key) === topic) {
      this.topics.delete(topic.key);
      this.#deps.onDrop(topic);
    }
  }

  #dropIdle(): void {
    const { clock, timers, lingerMs } = this.#deps;
    for (const [topic, dueMs] of this.#idle) {
      if (dueMs > clock.nowMs()) {
        break;
      }
      this.#drop(topic);
    }
    if (this.#idle.size > 0) {
      this.#dropTimer ??= timers.setTimer(lingerMs, () => {
        this.#dropTimer = null;
        this.#dropIdle();
      });
    }
  }

  #notify(topic: Topic<Source>): void {
    this.#changed.add(topic);
    this.#delivering ??= this.#deliver();
  }

  /**
   * Notifies the subscribers of changed topics. Consumers run in the microtasks between two notifications, so their
   * work counts toward the time slice.
   */
  async #deliver(): Promise<void> {
    await this.whenInBudget();
    for (const topic of this.#changed) {
      this.#changed.delete(topic);
      for (const { notify } of topic.subscribers) {
        notify();
        await this.whenInBudget();
      }
    }
    this.#delivering = null;
  }
}

interface WatcherDeps {
  readonly set: Pick<WatchSet<unknown>, 'signal' | 'leave' | 'freshnessOf'>;
  readonly timers: Timers;
  readonly subscribe: Subscribe;
  readonly signal: AbortSignal | undefined;
  readonly timeoutMs: number | null;
}

class Watcher<Result> implements Watch<Result> {
  readonly #deps: WatcherDeps;
  readonly #results: AsyncGenerator<Result, void, undefined> = this.#follow();
  /** Aborts when the watch ends, for whatever reason. */
  readonly #ending = new AbortController();
  #subscription: Subscription | null = null;
  /** The result that was yielded last. No further results are queued for a slow consumer. */
  #last: TopicResult | null = null;
  #wake: (() => void) | null = null;

  constructor(deps: WatcherDeps) {
    this.#deps = deps;
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  next(): Promise<IteratorResult<Result, void>> {
    return this.#results.next();
  }

  /** Ends the watch at once. A generator's `return()` would wait for a pending `next()`. */
  return(): Promise<IteratorResult<Result, void>> {
    this.#end(new StoppedError(null, 'the watch has ended'));
    return this.#results.return();
  }

  freshness(): Freshness {
    const { reason } = this.#ending.signal;
    if (this.#subscription === null || this.#last === null || reason !== undefined) {
      return { staleMs: Number.POSITIVE_INFINITY, error: reason ?? null };
    }
    return this.#deps.set.freshnessOf(this.#subscription);
  }

  async *#follow(): AsyncGenerator<Result, void, undefined> {
    const { set, signal } = this.#deps;
    const ending = this.#ending.signal;
    try {
      const subscription = await this.#subscribe();
      for (;;) {
        ending.throwIfAborted();
        const result = resultOf(subscription);
        const last = this.#last;
        this.#last = result ?? last;
        if (result !== null && differsFrom(result, last)) {
          // Safe: the owner of the set states the type of the query's results.
          yield copyOfData(result.value) as Result;
        } else {
          await new Promise<void>((resolve) => {
            this.#wake = resolve;
          });
        }
      }
    } catch (error) {
      this.#end(error);
      signal?.throwIfAborted();
      const reason: unknown = set.signal.reason ?? ending.reason;
      // End without an error only if the watch or its owner has stopped, and not if the query itself threw `STOPPED`.
      const isFromQuery = reason === this.#subscription?.topic.failure?.error;
      const isStopped = !isFromQuery && Object(reason).code === 'STOPPED';
      if (!isStopped) {
        throw reason;
      }
    }
  }

  async #subscribe(): Promise<Subscription> {
    const { set, timers, subscribe, signal, timeoutMs } = this.#deps;
    const ending = this.#ending.signal;
    // Remove these listeners as soon as the watch ends, because the consumer may never call `next()` again.
    const signals = signal === undefined ? [set.signal] : [signal, set.signal];
    for (const each of signals) {
      each.throwIfAborted();
      const stopListening = whenAborted(each, () => this.#end(each.reason));
      whenAborted(ending, stopListening);
    }
    const subscription = await subscribe(() => this.#wake?.(), ending);
    this.#subscription = subscription;
    if (ending.aborted) {
      set.leave(subscription);
    } else if (timeoutMs !== null) {
      const timer = timers.setTimer(timeoutMs, () => {
        // The consumer is waiting in `next()`, so `#last` is `null` only if no result has arrived.
        if (this.#last === null) {
          const { error: cause } = set.freshnessOf(subscription);
          const error = new TimeoutError('the first read of the watch', timeoutMs);
          if (cause !== null) {
            error.cause = cause;
          }
          this.#end(error);
        }
      });
      whenAborted(ending, () => timer.cancel());
    }
    return subscription;
  }

  #end(reason: unknown): void {
    this.#ending.abort(reason);
    if (this.#subscription !== null) {
      this.#deps.set.leave(this.#subscription);
    }
    this.#wake?.();
  }
}

/**
 * True if `result` differs from the last result of a watcher. If the watcher has skipped results, the value may have
 * changed and changed back, so the two values are compared.
 */
function differsFrom(result: TopicResult, last: TopicResult | null): boolean {
  if (last === null) {
    return true;
  }
  if (result === last) {
    return false;
  }
  const isSuccessor = result.previousNumber === last.number;
  return isSuccessor || !isDeepStrictEqual(last.value, result.value);
}

/** Returns the key of the topic for an encoded query. */
export function keyOfBytes(bytes: Uint8Array): string {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength).toString('latin1');
}
