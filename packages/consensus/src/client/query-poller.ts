/**
 * The watches of a client. They share one long poll, which node/methods/query-poll.ts serves.
 *
 * The node returns a *tag* with each result. The next poll sends the tag back, and gets a new result only if the result
 * has changed. For a new watch, the poll also requests a *read*: the node then answers the query at the consistency
 * level of that watch.
 */

import { Deadline } from '../base/deadline.ts';
import { BusyError, NotLeaderError, PayloadTooLargeError } from '../base/errors.ts';
import { isError } from '../base/realm.ts';
import { isIdentityMismatch, isTransient, sleep } from '../base/retry.ts';
import {
  type PolledQuery,
  type PollResponse,
  WATCHED_QUERIES_MAX,
  WATCHED_QUERY_BYTES_MAX,
} from '../codec/rpc/query-poll-schema.ts';
import { fromRemoteFailure } from '../codec/rpc/remote-error.ts';
import { copyOfData } from '../data/copy-data.ts';
import { acceptsAnyState, checkReadOptions, type ReadOptions } from '../node/methods/reader.ts';
import { type Freshness, keyOfBytes, type Topic, type Watch, WatchSet } from '../node/methods/watch.ts';
import { closedError, type Failover } from './failover.ts';
import type { ClientDeps } from './options.ts';

/** The timeout of one poll. A node responds after half of this time if nothing has changed. */
const POLL_TIMEOUT_MS = 10_000;
/** The pause after a poll that no node could serve. */
const RETRY_PAUSE_MS = 100;

interface Source extends Pick<PolledQuery, 'payload' | 'target' | 'read'> {
  tag: string | null;
  /**
   * The sequence number (see `WatchSet.nextSequence`) of the last answered poll that requested a read of this query. A
   * watch that joined later needs another read.
   */
  askedAt: number;
  /**
   * When the result was last known to be current. `error` is set if the responding node was cut off from its leader.
   */
  currentAtMs: number;
  error: Error | null;
}

/** Runs all watches of a client over one long poll. */
export class QueryPoller {
  readonly #deps: ClientDeps;
  readonly #failover: Failover;
  readonly #set: WatchSet<Source>;
  /** Aborts the poll in flight. It is `null` if that poll requests a read, because such a poll ends soon anyway. */
  #interrupt: AbortController | null = null;
  #isRunning = false;
  /** Why the latest poll has failed. */
  #error: Error | null = null;
  /**
   * The time since which the node has served no query normally: each query has either failed, or was marked stale
   * because the node is cut off from its leader. `null` if the latest response served at least one query normally.
   */
  #noContactSinceMs: number | null = null;

  constructor(deps: ClientDeps, failover: Failover) {
    const { clock, timers } = deps;
    this.#deps = deps;
    this.#failover = failover;
    this.#set = new WatchSet({
      clock,
      timers,
      lingerMs: 0,
      onJoin: (topic) => {
        if (needsRead(topic)) {
          this.#restart();
        }
      },
      onDrop: () => {
        if (this.#set.topics.size === 0) {
          this.#interrupt?.abort();
        }
      },
      freshnessOf: ({ source }) => this.#freshnessOf(source),
    });
  }

  /**
   * @param target - See `PolledQuery`.
   * @throws TypeError for an invalid option; `SERIALIZATION`, `PAYLOAD_TOO_LARGE` or `STOPPED`
   */
  watch<Result>(query: unknown, options: ReadOptions, target?: readonly string[]): Watch<Result> {
    const set = this.#set;
    checkReadOptions('watch', options);
    const { signal, timeoutMs = this.#deps.timeoutMs, consistency = 'linearizable', maxAgeMs } = options;
    const payload = this.#deps.codec.encodeRequest(copyOfData(query));
    if (payload.byteLength > WATCHED_QUERY_BYTES_MAX) {
      throw new PayloadTooLargeError(payload.byteLength, WATCHED_QUERY_BYTES_MAX, 'the limit of a watched query');
    }
    const readText = JSON.stringify({ consistency, maxAgeMs: Number.isFinite(maxAgeMs) ? maxAgeMs : undefined });
    const createSource = (): Source => {
      if (set.topics.size >= WATCHED_QUERIES_MAX) {
        throw new BusyError('watches', `this client watches ${WATCHED_QUERIES_MAX} different queries; use another one`);
      }
      const read = JSON.parse(readText);
      return { payload, target, read, tag: null, askedAt: 0, currentAtMs: Number.NEGATIVE_INFINITY, error: null };
    };
    const key = `${JSON.stringify(target)}${readText}${keyOfBytes(payload)}`;
    const subscribe = (notify: () => void) => {
      const joinedAt = acceptsAnyState(options) ? 0 : set.nextSequence();
      return set.join(key, createSource, joinedAt, notify);
    };
    return set.watch(subscribe, signal, timeoutMs);
  }

  /** Ends all watches. */
  close(): void {
    this.#set.close(closedError());
  }

  #restart(): void {
    this.#interrupt?.abort();
    if (!this.#isRunning) {
      this.#isRunning = true;
      void this.#run();
    }
  }

  async #run(): Promise<void> {
    const set = this.#set;
    const { clock, timers } = this.#deps;
    // The watches that begin in this tick share the first poll.
    await set.pauseAfter(clock.nowMs());
    while (set.topics.size > 0) {
      const interrupt = new AbortController();
      try {
        await this.#poll(interrupt);
      } catch (error) {
        if (!interrupt.signal.aborted) {
          this.#onError(error);
          await sleep(timers, RETRY_PAUSE_MS, set.signal).catch(() => undefined);
        }
      }
    }
    this.#isRunning = false;
  }

  async #poll(interrupt: AbortController): Promise<void> {
    const set = this.#set;
    const { clock } = this.#deps;
    const topics = [...set.topics.values()];
    const queries = topics.map((topic) => {
      const { payload, target, tag, read } = topic.source;
      return { payload, target, tag, read: needsRead(topic) ? read : undefined };
    });
    const askedAt = set.nextSequence();
    this.#interrupt = queries.some(({ read }) => read !== undefined) ? null : interrupt;
    const deadline = new Deadline(clock, { signal: interrupt.signal }, POLL_TIMEOUT_MS);
    const call = { method: 'watchQueries', request: { queries }, isLongPoll: true } as const;
    const { result } = await this.#failover.call(call, deadline);
    const receivedMs = clock.nowMs();
    this.#error = null;
    this.#recordContact(topics, result.stale);
    this.#leaveIfCutOff(result, queries.length);
    for (const { index, ...update } of result.updates) {
      const topic = topics[index];
      if (topic !== undefined && set.topics.get(topic.key) === topic) {
        await set.whenInBudget();
        if (queries[index]?.read !== undefined) {
          topic.source.askedAt = askedAt;
        }
        this.#apply(topic, update);
      }
    }
    await set.pauseAfter(receivedMs);
  }

  #apply(topic: Topic<Source>, { tag, payload, failure }: Omit<PollResponse['updates'][number], 'index'>): void {
    const set = this.#set;
    const { source } = topic;
    try {
      if (failure !== undefined) {
        throw fromRemoteFailure(failure, { peerAddr: 'the node', mayHaveAppended: false });
      }
      source.tag = tag ?? source.tag;
      if (payload !== undefined) {
        set.publish(topic, source.askedAt, this.#deps.codec.decodeResponse(payload));
      }
    } catch (error) {
      set.fail(topic, error);
    }
    // Move this query to the end of the next poll. A response has a size limit, and other queries must not starve.
    if (set.topics.get(topic.key) === topic) {
      set.topics.delete(topic.key);
      set.topics.set(topic.key, topic);
    }
  }

  #recordContact(topics: readonly Topic<Source>[], stale: PollResponse['stale']): void {
    const nowMs = this.#deps.clock.nowMs();
    const byIndex = new Map(stale.map((each) => [each.index, each]));
    for (const [index, { source }] of topics.entries()) {
      const problem = byIndex.get(index);
      const staleMs = problem === undefined ? 0 : (problem.staleMs ?? Number.POSITIVE_INFINITY);
      source.currentAtMs = Math.max(source.currentAtMs, nowMs - staleMs);
      source.error = problem?.message ? new NotLeaderError(null, null, null, problem.message) : null;
    }
  }

  /**
   * Switches to another node if the current node has served no query normally for half of `POLL_TIMEOUT_MS`. A node
   * that is cut off from its leader usually rejects the poll, which already causes a failover. But it accepts polls
   * that request a read, and a client that keeps starting new watches sends no other polls.
   */
  #leaveIfCutOff({ stale, updates }: PollResponse, queryCount: number): void {
    const nowMs = this.#deps.clock.nowMs();
    const cutOffCount = stale.filter(({ message }) => message !== '').length;
    const failedCount = updates.filter(({ failure }) => failure !== undefined).length;
    const hasContact = cutOffCount + failedCount < queryCount;
    this.#noContactSinceMs = hasContact ? null : (this.#noContactSinceMs ?? nowMs);
    if (this.#noContactSinceMs !== null && nowMs - this.#noContactSinceMs >= POLL_TIMEOUT_MS / 2) {
      this.#noContactSinceMs = null;
      this.#failover.changeNode();
    }
  }

  /** Handles a failed poll. The watches survive transient errors, and fail on others, such as a rejected credential. */
  #onError(error: unknown): void {
    this.#error = isError(error) ? error : new Error(String(error));
    const mayRecover = isTransient(error) || isIdentityMismatch(error) || Object(error).code === 'PEER_REFUSED';
    if (!mayRecover) {
      for (const topic of this.#set.topics.values()) {
        this.#set.fail(topic, error);
      }
    }
  }

  #freshnessOf({ currentAtMs, error }: Source): Freshness {
    const staleMs = this.#deps.clock.nowMs() - currentAtMs;
    return { staleMs, error: this.#failover.freshness.error ?? this.#error ?? error };
  }
}

function needsRead({ source, wantedAt }: Topic<Source>): boolean {
  return source.tag === null || wantedAt > source.askedAt;
}
