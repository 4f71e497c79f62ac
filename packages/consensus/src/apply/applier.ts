/** Applies committed entries in order, in time slices that keep the event loop responsive. */

import { CorruptionError } from '../base/errors.ts';
import { Slices } from '../base/slices.ts';
import type { Entry } from '../core/entry.ts';
import type { LogId, LogIndex } from '../core/ids.ts';
import type { LogCache } from '../engine/log-cache.ts';
import type { Clock, Timers } from '../ports/clock.ts';
import type { LogStore } from '../ports/log-store.ts';
import type { KeepResponse, StateMachine } from '../ports/state-machine.ts';
import type { Observer } from '../ports/telemetry.ts';
import type { ApplyQueue } from './apply-queue.ts';

export interface ApplierDeps {
  readonly stateMachine: StateMachine<unknown, unknown>;
  readonly logStore: Pick<LogStore, 'read'>;
  readonly cache: Pick<LogCache, 'slice'>;
  readonly clock: Clock;
  readonly timers: Timers;
  /** Records the duration of `apply` calls. Absent while the log is replayed at startup. */
  readonly observer?: Observer;
  /** See `StateMachine.apply`. */
  readonly keep: KeepResponse;
  readonly snapshots: () => SnapshotBarrier;
  /** Called for each applied entry. `response` is `undefined` for blank and membership entries. */
  readonly onResult: (logId: LogId, response: unknown, nowMs: number) => void;
  /** Called after each batch with its last entry. */
  readonly onApplied: (logId: LogId) => void;
  /** The state machine or the log store failed. No further entry is applied. */
  readonly onFailure: (error: unknown) => void;
}

/** Lets the snapshot builder capture the state at an exact index. */
export interface SnapshotBarrier {
  /** A batch must not extend past this index. */
  readonly nextIndex: LogIndex;
  /** Nothing is applied until this resolves. It never rejects. */
  readonly barrier: Promise<void> | null;
}

export class Applier {
  readonly queue: ApplyQueue;
  readonly #deps: ApplierDeps;
  readonly #slices: Slices;
  readonly #size = new BatchSizer();
  readonly #committed: CommittedEntries;
  #isRunning = false;
  #isPaused = false;
  #isStopped = false;
  #idleWaiters: (() => void)[] = [];
  /** The last reading of the clock. */
  #nowMs = 0;

  constructor(deps: ApplierDeps, queue: ApplyQueue) {
    this.#deps = deps;
    this.queue = queue;
    this.#slices = new Slices(deps.clock, deps.timers);
    this.#committed = new CommittedEntries(deps.cache, deps.logStore);
  }

  /** Continues if entries were waiting for this node's log to become durable. */
  advance(): void {
    if (this.queue.isHeldBack) {
      this.commit(this.queue.committedIndex);
    }
  }

  /** Applies the entries up to `index`, which are committed. */
  commit(index: LogIndex): void {
    this.queue.committedIndex = Math.max(this.queue.committedIndex, index);
    if (this.#isRunning || this.#isPaused || this.#isStopped) {
      return;
    }
    this.#isRunning = true;
    const nowMs = this.#deps.clock.nowMs();
    this.#slices.begin(nowMs);
    this.#run(nowMs);
  }

  /** Pauses until `resume`. The batch in progress completes first; see `whenIdle`. */
  hold(): void {
    this.#isPaused = true;
  }

  /** Resolves when the applier has stopped running, because it has caught up or is paused. */
  async whenIdle(): Promise<void> {
    if (!this.#isRunning) {
      return;
    }
    await new Promise<void>((resolve) => this.#idleWaiters.push(resolve));
  }

  /** Continues after a snapshot has replaced the state with the one at `applied`. */
  resume(applied: LogId): void {
    this.#isPaused = false;
    this.queue.applied = applied;
    this.#deps.onApplied(applied);
    this.commit(applied.index);
  }

  async stop(): Promise<void> {
    this.#isStopped = true;
    await this.whenIdle();
  }

  /**
   * Runs synchronously as long as the entries are cached and the state machine is synchronous. The clock is read as
   * rarely as possible, because that is a significant part of the cost of a small request.
   */
  #run(nowMs: number = this.#deps.clock.nowMs()): void {
    this.#nowMs = nowMs;
    try {
      while (this.#hasMore) {
        const pending = this.#applyNext();
        if (pending !== null) {
          this.#wait(pending);
          return;
        }
        if (this.#hasMore && this.#isSliceOver()) {
          this.#slices.yieldThen(() => this.#run());
          return;
        }
      }
    } catch (error) {
      this.#fail(error);
      return;
    }
    this.#becomeIdle();
  }

  #isSliceOver(): boolean {
    this.#nowMs = this.#deps.clock.nowMs();
    return this.#slices.isOverAt(this.#nowMs);
  }

  get #hasMore(): boolean {
    return this.queue.applied.index < this.queue.endIndex && !this.#isPaused && !this.#isStopped;
  }

  /** If this returns a promise, it must be awaited before anything else is applied. */
  #applyNext(): Promise<void> | null {
    const { nextIndex, barrier } = this.#deps.snapshots();
    if (barrier !== null) {
      return barrier;
    }
    const fromIndex = this.queue.applied.index + 1;
    const endIndex = nextIndex < fromIndex ? this.queue.endIndex : Math.min(this.queue.endIndex, nextIndex);
    const entries = this.#committed.take(fromIndex, endIndex + 1, this.#size.entries);
    return entries === null ? this.#committed.load(fromIndex, endIndex + 1) : this.#apply(entries);
  }

  #wait(pending: Promise<void>): void {
    pending.then(
      () => this.#run(),
      (error: unknown) => this.#fail(error),
    );
  }

  #apply(entries: readonly Entry[]): Promise<void> | null {
    const { clock, stateMachine, keep } = this.#deps;
    const startedMs = this.#nowMs;
    this.queue.startedMs = startedMs;
    const results = stateMachine.apply(entries, keep);
    this.#nowMs = clock.nowMs();
    // Only the synchronous part is measured, because the event loop is free while a promise is pending.
    this.#size.record(entries.length, this.#nowMs - startedMs);
    if (results instanceof Promise) {
      return this.#finishLater(entries, results);
    }
    this.#finish(entries, results, this.#nowMs);
    return null;
  }

  /**
   * Yields after an asynchronous batch, so that readers waiting for a consistent state run before the next one starts.
   */
  async #finishLater(entries: readonly Entry[], results: Promise<readonly unknown[]>): Promise<void> {
    const ready = await results;
    this.#finish(entries, ready, this.#deps.clock.nowMs());
    if (this.#isPaused || this.#isStopped) {
      return;
    }
    await this.#slices.yield();
  }

  #finish(entries: readonly Entry[], results: readonly unknown[], nowMs: number): void {
    if (this.queue.startedMs !== null) {
      this.#deps.observer?.record('apply.ms', nowMs - this.queue.startedMs);
    }
    this.queue.startedMs = null;
    if (results.length !== entries.length) {
      throw new Error(`the state machine returned ${results.length} results for ${entries.length} entries`);
    }
    let offset = 0;
    for (const { logId } of entries) {
      this.queue.applied = logId;
      this.#deps.onResult(logId, results[offset], nowMs);
      offset += 1;
    }
    this.#deps.onApplied(this.queue.applied);
  }

  #fail(error: unknown): void {
    this.#isStopped = true;
    this.#becomeIdle();
    this.#deps.onFailure(error);
  }

  #becomeIdle(): void {
    this.#isRunning = false;
    this.queue.startedMs = null;
    const waiting = this.#idleWaiters;
    this.#idleWaiters = [];
    for (const resolve of waiting) {
      resolve();
    }
  }
}

/** The maximum number of entries taken from the cache at once, and the maximum size of a read from the log store. */
const BATCH_ENTRIES = 256;
const READ_BYTES = 1024 * 1024;
/** Supplies committed entries from the cache or, if they were evicted, from the log store. */

class CommittedEntries {
  readonly #cache: Pick<LogCache, 'slice'>;
  readonly #logStore: Pick<LogStore, 'read'>;
  /** These entries are committed, so a truncation cannot invalidate them. */
  #batch: readonly Entry[] = [];
  #batchIndex: LogIndex = 0;

  constructor(cache: Pick<LogCache, 'slice'>, logStore: Pick<LogStore, 'read'>) {
    this.#cache = cache;
    this.#logStore = logStore;
  }

  /**
   * Returns up to `limit` entries from `[fromIndex, toIndex)`, at least one; or `null` if `load` must be called first.
   */
  take(fromIndex: LogIndex, toIndex: LogIndex, limit: number): readonly Entry[] | null {
    if (fromIndex < this.#batchIndex || fromIndex >= this.#batchIndex + this.#batch.length) {
      const cached = this.#cache.slice(fromIndex, Math.min(toIndex, fromIndex + BATCH_ENTRIES));
      if (cached === null) {
        return null;
      }
      this.#hold(fromIndex, cached);
    }
    const batch = this.#batch;
    const start = fromIndex - this.#batchIndex;
    const end = Math.min(start + limit, toIndex - this.#batchIndex, batch.length);
    if (end === batch.length) {
      this.#hold(toIndex, []);
    }
    return start === 0 && end === batch.length ? batch : batch.slice(start, end);
  }

  async load(fromIndex: LogIndex, toIndex: LogIndex): Promise<void> {
    const entries = await this.#logStore.read(fromIndex, toIndex, READ_BYTES);
    if (entries[0]?.logId.index !== fromIndex) {
      throw new CorruptionError(`the log has no entry ${fromIndex}, which is committed but not applied`);
    }
    this.#hold(fromIndex, entries);
  }

  #hold(fromIndex: LogIndex, entries: readonly Entry[]): void {
    this.#batch = entries;
    this.#batchIndex = fromIndex;
  }
}

/**
 * The target duration of an `apply` call, assuming that the next entries cost as much as the previous ones. It is far
 * shorter than a time slice, because entries may suddenly become a thousand times as expensive.
 */
const CALL_MS = 0.25;
const CALL_ENTRIES_MAX = 256;

/**
 * Chooses the number of entries per `apply` call, which blocks the event loop. The number at most doubles each time.
 */
class BatchSizer {
  #entries = 1;

  get entries(): number {
    return this.#entries;
  }

  /** Records that a call with `entries` entries blocked the event loop for `ms`. */
  record(entries: number, ms: number): void {
    const affordable = ms > 0 ? Math.floor((entries * CALL_MS) / ms) : CALL_ENTRIES_MAX;
    this.#entries = Math.max(1, Math.min(affordable, 2 * this.#entries, CALL_ENTRIES_MAX));
  }
}
