/** Applies committed entries in order, in slices that leave the event loop room to breathe. */

import { Slices } from '../base/slices.ts';
import type { Entry } from '../core/entry.ts';
import type { LogId, LogIndex } from '../core/ids.ts';
import type { LogCache } from '../engine/log-cache.ts';
import type { Clock, Timers } from '../ports/clock.ts';
import type { LogStore } from '../ports/log-store.ts';
import type { KeepResponse, StateMachine } from '../ports/state-machine.ts';
import type { Observer } from '../ports/telemetry.ts';
import type { ApplyQueue } from './apply-queue.ts';
import { ApplySize } from './apply-size.ts';
import { CommittedEntries } from './committed-entries.ts';

export interface ApplierParts {
  readonly stateMachine: StateMachine<unknown, unknown>;
  readonly logStore: Pick<LogStore, 'read'>;
  readonly cache: Pick<LogCache, 'slice'>;
  readonly clock: Clock;
  readonly timers: Timers;
  /** Hears how long the calls of `apply` take; nobody does while the log is applied at the start. */
  readonly observer?: Observer;
  /** See `StateMachine`. */
  readonly keep: KeepResponse;
  readonly snapshots: () => SnapshotBarrier;
  /** The entry was applied; `response` is `undefined` for blank and membership entries. */
  readonly onResult: (logId: LogId, response: unknown, nowMs: number) => void;
  /** Everything up to here was applied. */
  readonly onApplied: (logId: LogId) => void;
  /** The state machine or the log failed: nothing may be applied any more. */
  readonly onFailure: (error: unknown) => void;
}

/** The part that needs the state as it is after certain entries. */
export interface SnapshotBarrier {
  /** A call of `apply` ends with this entry. */
  readonly nextIndex: LogIndex;
  /** Nothing is applied until it resolves. It never rejects. */
  readonly barrier: Promise<void> | null;
}

export class Applier {
  readonly queue: ApplyQueue;
  readonly #parts: ApplierParts;
  readonly #slices: Slices;
  readonly #size = new ApplySize();
  readonly #committed: CommittedEntries;
  #isRunning = false;
  #isPaused = false;
  #isStopped = false;
  #quiet: (() => void)[] = [];
  /** When the clock was read last. */
  #nowMs = 0;

  constructor(parts: ApplierParts, queue: ApplyQueue) {
    this.#parts = parts;
    this.queue = queue;
    this.#slices = new Slices(parts.clock, parts.timers);
    this.#committed = new CommittedEntries(parts.cache, parts.logStore);
  }

  /** This node's disk may have got further. */
  advance(): void {
    if (this.queue.isHeldBack) {
      this.commit(this.queue.committedIndex);
    }
  }

  /** Everything up to `index` is committed. */
  commit(index: LogIndex): void {
    this.queue.committedIndex = Math.max(this.queue.committedIndex, index);
    if (this.#isRunning || this.#isPaused || this.#isStopped) {
      return;
    }
    this.#isRunning = true;
    const nowMs = this.#parts.clock.nowMs();
    this.#slices.begin(nowMs);
    this.#run(nowMs);
  }

  /** Applies nothing more until `resume`; what is being applied is finished first, see `whenQuiet`. */
  hold(): void {
    this.#isPaused = true;
  }

  /** Resolves when nothing is being applied. */
  async whenQuiet(): Promise<void> {
    if (!this.#isRunning) {
      return;
    }
    await new Promise<void>((resolve) => this.#quiet.push(resolve));
  }

  /** Goes on after the state was replaced by that of `applied`. */
  resume(applied: LogId): void {
    this.#isPaused = false;
    this.queue.applied = applied;
    this.#parts.onApplied(applied);
    this.commit(applied.index);
  }

  async stop(): Promise<void> {
    this.#isStopped = true;
    await this.whenQuiet();
  }

  /**
   * Works without a promise as long as entries are cached and the state machine answers at once. The clock is read as
   * rarely as can be: for a small request that is a good part of the work.
   */
  #run(nowMs: number = this.#parts.clock.nowMs()): void {
    this.#nowMs = nowMs;
    try {
      while (this.#hasMore) {
        const pending = this.#applyNext();
        if (pending !== null) {
          this.#wait(pending);
          return;
        }
        if (this.#hasMore && this.#isSliceOver()) {
          this.#slices.nextTurn(() => this.#run());
          return;
        }
      }
    } catch (error) {
      this.#fail(error);
      return;
    }
    this.#rest();
  }

  #isSliceOver(): boolean {
    this.#nowMs = this.#parts.clock.nowMs();
    return this.#slices.isOverAt(this.#nowMs);
  }

  get #hasMore(): boolean {
    return this.queue.applied.index < this.queue.endIndex && !this.#isPaused && !this.#isStopped;
  }

  /** What it returns must be awaited before anything more is applied. */
  #applyNext(): Promise<void> | null {
    const { nextIndex, barrier } = this.#parts.snapshots();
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
    const { clock, stateMachine, keep } = this.#parts;
    const startedMs = this.#nowMs;
    this.queue.startedMs = startedMs;
    const results = stateMachine.apply(entries, keep);
    this.#nowMs = clock.nowMs();
    // While a promise is awaited the loop has its turns.
    this.#size.learn(entries.length, this.#nowMs - startedMs);
    if (results instanceof Promise) {
      return this.#finishLater(entries, results);
    }
    this.#finish(entries, results, this.#nowMs);
    return null;
  }

  /** Those who waited for a whole state may read it now: nothing is applied before they had their turn. */
  async #finishLater(entries: readonly Entry[], results: Promise<readonly unknown[]>): Promise<void> {
    const answers = await results;
    this.#finish(entries, answers, this.#parts.clock.nowMs());
    if (this.#isPaused || this.#isStopped) {
      return;
    }
    await this.#slices.turn();
  }

  #finish(entries: readonly Entry[], results: readonly unknown[], nowMs: number): void {
    if (this.queue.startedMs !== null) {
      this.#parts.observer?.record('apply.ms', nowMs - this.queue.startedMs);
    }
    this.queue.startedMs = null;
    if (results.length !== entries.length) {
      throw new Error(`the state machine answered ${results.length} results for ${entries.length} entries`);
    }
    let offset = 0;
    for (const { logId } of entries) {
      this.queue.applied = logId;
      this.#parts.onResult(logId, results[offset], nowMs);
      offset += 1;
    }
    this.#parts.onApplied(this.queue.applied);
  }

  #fail(error: unknown): void {
    this.#isStopped = true;
    this.#rest();
    this.#parts.onFailure(error);
  }

  #rest(): void {
    this.#isRunning = false;
    this.queue.startedMs = null;
    const waiting = this.#quiet;
    this.#quiet = [];
    for (const resolve of waiting) {
      resolve();
    }
  }
}
