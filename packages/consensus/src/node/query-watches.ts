/** The watches of queries on a node. After the state has changed, it runs the query of each topic again. */

import { whenAborted } from '../base/abort.ts';
import { ConsensusError } from '../base/errors.ts';
import type { TimerHandle } from '../base/ports/clock.ts';
import { type Freshness, keyOfBytes, type Subscription, type Topic, type Watch, WatchSet } from '../base/watch.ts';
import { checkReadOptions, type Reader, type ReadOptions } from './reader.ts';
import type { PollSource } from './rpc/query-poll.ts';
import type { Runtime } from './runtime/runtime.ts';

/** Computes a result from the state machine's view. */
export type BoundQuery = (view: unknown) => unknown;

/** Returns the function for a named query. It rejects if the query or its input is invalid. */
export type ResolveQuery = (query: unknown) => BoundQuery | Promise<BoundQuery>;

interface Source {
  readonly run: BoundQuery;
  /** The `#version` at which the query last ran. */
  version: string | null;
}

/** @internal */
export class QueryWatches {
  readonly #runtime: Runtime;
  readonly #reader: Reader;
  readonly #resolveQuery: ResolveQuery;
  readonly #set: WatchSet<Source>;
  /** Both are set while there are topics. */
  #stopListening: (() => void) | null = null;
  #healthTimer: TimerHandle | null = null;
  /** The `#version` at the start of the latest pass over the topics; `null` if another pass is needed regardless. */
  #passVersion: string | null = null;
  #isRunning = false;
  #currentAtMs = Number.NEGATIVE_INFINITY;

  constructor(runtime: Runtime, reader: Reader, resolveQuery: ResolveQuery) {
    const { clock, timers, config, stopSignal } = runtime.env;
    this.#runtime = runtime;
    this.#reader = reader;
    this.#resolveQuery = resolveQuery;
    this.#set = new WatchSet({
      clock,
      timers,
      lingerMs: config.electionTimeoutMaxMs,
      onJoin: () => this.#onJoin(),
      onDrop: () => this.#onDrop(),
      freshnessOf: () => this.#freshness(),
    });
    whenAborted(stopSignal, () => this.#set.close(stopSignal.reason));
  }

  /** See `ConsensusNode.watch`. */
  watch<Result>(run: BoundQuery, options: ReadOptions): Watch<Result> {
    // A function may capture anything, so two watches never share its result.
    return this.#watch(options, (notify) => this.#join({}, run, notify));
  }

  /** See `ConsensusNode.watchQuery`. */
  watchQuery<Result>(query: unknown, options: ReadOptions): Watch<Result> {
    const payload = this.#runtime.codec.encode(query);
    return this.#watch(options, (notify) => this.#joinNamed(payload, notify));
  }

  /** Serves one poll of a client. Its queries with the same consistency share one read. */
  pollSource(limit: { readonly signal: AbortSignal; readonly timeoutMs: number }): PollSource {
    const { env, codec } = this.#runtime;
    const reads = new Map<string, Promise<void>>();
    const whenFresh = (options: ReadOptions): Promise<void> => {
      const key = JSON.stringify(options);
      const reading = reads.get(key) ?? this.#reader.read(() => undefined, { ...options, ...limit });
      reads.set(key, reading);
      return reading;
    };
    return {
      env,
      codec,
      set: this.#set,
      subscribe: async ({ payload }, { needs }, notify) => {
        await Promise.all(needs.map(whenFresh));
        return await this.#joinNamed(payload, notify);
      },
    };
  }

  #watch<Result>(
    options: ReadOptions,
    join: (notify: () => void) => Subscription | Promise<Subscription>,
  ): Watch<Result> {
    checkReadOptions('watch', options);
    const subscribe = async (notify: () => void, signal: AbortSignal): Promise<Subscription> => {
      await this.#reader.read(() => undefined, { ...options, signal });
      return await join(notify);
    };
    return this.#set.watch(subscribe, options.signal, null);
  }

  async #joinNamed(payload: Uint8Array, notify: () => void): Promise<Subscription> {
    const key = keyOfBytes(payload);
    const run =
      this.#set.topics.get(key)?.source.run ?? (await this.#resolveQuery(this.#runtime.codec.decodeRequest(payload)));
    return this.#join(key, run, notify);
  }

  #join(key: unknown, run: BoundQuery, notify: () => void): Subscription {
    const set = this.#set;
    const isCurrent = set.topics.get(key)?.source.version === this.#version;
    return set.join(key, () => ({ run, version: null }), isCurrent ? 0 : set.nextSequence(), notify);
  }

  /** Changes whenever the state may have, and when a fence begins or ends. */
  get #version(): string {
    const { appliedLogId, stateMachine, group } = this.#runtime;
    return `${stateMachine.restoreCount}:${appliedLogId.index}:${group.applyQueue.isFenced}`;
  }

  #onJoin(): void {
    this.#stopListening ??= this.#runtime.waiters.add(() => this.#start());
    if (this.#healthTimer === null) {
      this.#onHealthTimer();
    }
    this.#passVersion = null;
    this.#start();
  }

  #onDrop(): void {
    if (this.#set.topics.size === 0) {
      this.#stopListening?.();
      this.#stopListening = null;
      this.#healthTimer?.cancel();
      this.#healthTimer = null;
    }
  }

  #start(): void {
    if (!this.#isRunning && this.#passVersion !== this.#version) {
      this.#isRunning = true;
      this.#run().catch(this.#runtime.env.fail);
    }
  }

  async #run(): Promise<void> {
    const set = this.#set;
    const { clock } = this.#runtime.env;
    while (this.#passVersion !== this.#version && !set.signal.aborted) {
      // The listener runs while entries are applied.
      await set.whenInBudget();
      const startedMs = clock.nowMs();
      this.#passVersion = this.#version;
      for (const topic of [...set.topics.values()]) {
        if (topic.subscribers.size > 0) {
          await this.#refresh(topic);
          await set.whenInBudget();
        }
      }
      await set.pauseAfter(startedMs);
    }
    this.#isRunning = false;
  }

  async #refresh(topic: Topic<Source>): Promise<void> {
    const set = this.#set;
    const { source } = topic;
    if (source.version === this.#version) {
      set.confirm(topic, set.nextSequence());
      return;
    }
    let read: { readonly at: number; readonly version: string } | null = null;
    const run = (view: unknown): unknown => {
      read = { at: set.nextSequence(), version: this.#version };
      return source.run(view);
    };
    const onRead = (value: unknown): void => {
      if (read !== null) {
        source.version = read.version;
        set.publish(topic, read.at, value);
      }
    };
    // If the query has not run, the node is fenced or cannot apply. `freshness` reports that, and the timer retries.
    const onError = (error: unknown): void => void (read !== null && set.fail(topic, error));
    await this.#reader.read(run, { consistency: 'stale' }).then(onRead, onError);
  }

  /** `health()` does not tell since when a node is out of contact, so it is sampled. */
  #onHealthTimer(): void {
    const { timers, config } = this.#runtime.env;
    this.#healthTimer = timers.setTimer(config.heartbeatIntervalMs, () => {
      const version = this.#version;
      if (
        [...this.#set.topics.values()].some((topic) => topic.subscribers.size > 0 && topic.source.version !== version)
      ) {
        this.#passVersion = null;
        this.#start();
      }
      this.#onHealthTimer();
    });
    this.#freshness();
  }

  #freshness(): Freshness {
    const { health, env } = this.#runtime;
    const reason = health
      .read()
      .reasons.find(({ code }) => code !== 'DRAINING' && code !== 'STARTING' && !health.isWarning(code));
    if (reason === undefined) {
      this.#currentAtMs = env.clock.nowMs();
    }
    const error = reason === undefined ? null : new ConsensusError('NOT_LEADER', reason.message);
    return { staleMs: error === null ? 0 : env.clock.nowMs() - this.#currentAtMs, error };
  }
}
