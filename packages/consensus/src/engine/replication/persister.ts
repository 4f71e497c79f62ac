/**
 * Writes entries and hard state in order and in batches. Messages that depend on a write are released only once it is
 * durable.
 */

import type { Environment } from '../../base/environment.ts';
import type { LogStore } from '../../base/ports/log-store.ts';
import type { InstallSnapshotEffect, OutgoingMessage, PersistEffect } from '../../core/effect.ts';
import type { Entry } from '../../core/entry.ts';
import type { HardState } from '../../core/hard-state.ts';
import type { LogId } from '../../core/ids.ts';

/** While this many batches are in flight, further writes are queued and merged into one larger batch. */
const MAX_BATCHES_IN_FLIGHT = 4;

/** Larger appends are split, so that the watchdog can distinguish a busy disk from one that hangs. */
const CHUNK_BYTES: number = 4 * 1024 * 1024;

type Work = PersistEffect | InstallSnapshotEffect;

interface Batch {
  readonly seq: number;
  readonly messages: readonly OutgoingMessage[];
  readonly startedMs: number;
  isDone: boolean;
}

export interface PersisterDeps {
  readonly logStore: LogStore;
  /** Replaces the state and the log with a received snapshot. Resolves once that is durable. */
  readonly install: (effect: InstallSnapshotEffect) => Promise<void>;
  readonly onDurable: (seq: number, messages: readonly OutgoingMessage[]) => void;
}

export class Persister {
  readonly #env: Environment;
  readonly #deps: PersisterDeps;
  #queue: Work[] = [];
  readonly #inFlight: Batch[] = [];
  /** A purge that is waiting until all queued writes have been passed to the store. */
  #purgeTo: LogId | null = null;
  /** The time at which the store last completed a write. */
  #progressMs = Number.NEGATIVE_INFINITY;
  #isInstalling = false;
  #isStopped = false;
  #hasFailed = false;
  #idle: (() => void) | null = null;

  constructor(env: Environment, deps: PersisterDeps) {
    this.#env = env;
    this.#deps = deps;
  }

  /** The monotonic time since which the writes in flight have made no progress; `null` if there are none. */
  get oldestWriteMs(): number | null {
    const [oldest] = this.#inFlight;
    return oldest === undefined ? null : Math.max(oldest.startedMs, this.#progressMs);
  }

  enqueue(work: Work): void {
    if (this.#isStopped) {
      return;
    }
    if (work.type === 'persist' && this.#queue.length === 0 && this.#hasCapacity) {
      this.#write([work]);
    } else {
      this.#queue.push(work);
      this.#pump();
    }
  }

  /** Purges the log up to `upTo`, after all earlier writes. Completion is not reported. */
  purge(upTo: LogId): void {
    if (this.#isStopped) {
      return;
    }
    this.#purgeTo = upTo;
    this.#pump();
  }

  /** Records the commit position for the next restart. Completion is not reported. */
  saveCommitted(committed: LogId): void {
    if (!this.#isStopped) {
      this.#guard(this.#deps.logStore.saveCommitted(committed));
    }
  }

  /** Drops queued writes, and resolves when those in flight have ended. */
  async stop(): Promise<void> {
    this.#isStopped = true;
    this.#queue = [];
    if (this.#inFlight.length === 0 && !this.#isInstalling) {
      return;
    }
    await new Promise<void>((resolve) => {
      this.#idle = resolve;
    });
  }

  get #hasCapacity(): boolean {
    return !this.#isInstalling && this.#inFlight.length < MAX_BATCHES_IN_FLIGHT;
  }

  #pump(): void {
    while (this.#queue.length > 0 && this.#hasCapacity) {
      const first = this.#queue[0];
      if (first?.type === 'install-snapshot') {
        // Earlier writes must complete before the snapshot replaces the log.
        if (this.#inFlight.length > 0) {
          return;
        }
        this.#queue.shift();
        this.#isInstalling = true;
        this.#guard(this.#install(first));
        return;
      }
      this.#write(this.#takeBatch());
    }
    this.#issuePurge();
  }

  /**
   * Starts the pending purge once the queue is empty. Applied entries may still be queued here, and the store must not
   * be purged beyond the entries that it has received.
   */
  #issuePurge(): void {
    const upTo = this.#purgeTo;
    if (upTo === null || this.#isInstalling || this.#queue.length > 0) {
      return;
    }
    this.#purgeTo = null;
    this.#guard(this.#deps.logStore.purge(upTo));
  }

  /** Removes the queued writes up to the next snapshot installation. */
  #takeBatch(): PersistEffect[] {
    const end = this.#queue.findIndex(({ type }) => type === 'install-snapshot');
    const waiting = this.#queue;
    this.#queue = end === -1 ? [] : waiting.splice(end);
    // Safe: everything from the first installation on has been moved out of `waiting`.
    return waiting as PersistEffect[];
  }

  #write(effects: readonly PersistEffect[]): void {
    const { clock } = this.#env;
    const messages =
      effects.length === 1 ? (effects[0]?.afterDurable ?? []) : effects.flatMap((effect) => effect.afterDurable);
    const batch: Batch = { seq: effects.at(-1)?.seq ?? 0, messages, startedMs: clock.nowMs(), isDone: false };
    this.#inFlight.push(batch);
    this.#issue(effects).then(() => {
      try {
        this.#onWritten(batch);
      } catch (error) {
        this.#fail(error);
      }
    }, this.#fail);
  }

  /**
   * Passes the writes to the store. The hard state goes first, so that no entry is on disk with a term that the node
   * could forget.
   */
  #issue(effects: readonly PersistEffect[]): Promise<unknown> {
    const { logStore } = this.#deps;
    const first = effects[0];
    const isSingle = first !== undefined && effects.length === 1;
    const onlyAppends = isSingle && first.hardState === null && first.truncateFrom === null;
    if (onlyAppends && first.entries.length > 0) {
      return this.#append(first.entries);
    }
    const writes: Promise<unknown>[] = [];
    let hardState: HardState | null = null;
    for (const effect of effects) {
      hardState = effect.hardState ?? hardState;
    }
    if (hardState !== null) {
      writes.push(logStore.saveHardState(hardState));
    }
    let lists: (readonly Entry[])[] = [];
    for (const { truncateFrom, entries } of effects) {
      if (truncateFrom !== null) {
        if (lists.length > 0) {
          writes.push(this.#append(lists.flat()));
        }
        lists = [];
        writes.push(logStore.truncate(truncateFrom));
      }
      if (entries.length > 0) {
        lists.push(entries);
      }
    }
    if (lists.length > 0) {
      writes.push(this.#append(lists.flat()));
    }
    return Promise.all(writes);
  }

  #append(entries: readonly Entry[]): Promise<unknown> {
    return entries.length === 1 ? this.#deps.logStore.append(entries) : this.#appendInChunks(entries);
  }

  #appendInChunks(entries: readonly Entry[]): Promise<unknown> {
    const { clock } = this.#env;
    const { logStore } = this.#deps;
    const starts = [0];
    let bytes = 0;
    for (let at = 1; at < entries.length; at += 1) {
      bytes += entries[at - 1]?.payload.byteLength ?? 0;
      if (bytes >= CHUNK_BYTES) {
        starts.push(at);
        bytes = 0;
      }
    }
    if (starts.length === 1) {
      return logStore.append(entries);
    }
    const appendChunk = async (start: number, chunk: number): Promise<void> => {
      await logStore.append(entries.slice(start, starts[chunk + 1]));
      this.#progressMs = clock.nowMs();
    };
    return Promise.all(starts.map(appendChunk));
  }

  async #install(effect: InstallSnapshotEffect): Promise<void> {
    await this.#deps.install(effect);
    this.#isInstalling = false;
    this.#report(effect.seq, effect.afterDurable);
    this.#continue();
  }

  /** Reports batches in order, even if the store completes them out of order. */
  #onWritten(done: Batch): void {
    const { clock, observer } = this.#env;
    const nowMs = clock.nowMs();
    observer.record('persist.ms', nowMs - done.startedMs);
    done.isDone = true;
    let batch = this.#inFlight[0];
    while (batch?.isDone === true) {
      this.#inFlight.shift();
      this.#progressMs = nowMs;
      this.#report(batch.seq, batch.messages);
      batch = this.#inFlight[0];
    }
    this.#continue();
  }

  #report(seq: number, messages: readonly OutgoingMessage[]): void {
    if (!this.#isStopped) {
      this.#deps.onDurable(seq, messages);
    }
  }

  #continue(): void {
    if (!this.#isStopped) {
      this.#pump();
    } else if (this.#inFlight.length === 0 && !this.#isInstalling) {
      this.#idle?.();
    }
  }

  #guard(work: Promise<void>): void {
    work.catch(this.#fail);
  }

  readonly #fail = (error: unknown): void => {
    this.#isStopped = true;
    this.#inFlight.length = 0;
    this.#isInstalling = false;
    this.#idle?.();
    if (!this.#hasFailed) {
      this.#hasFailed = true;
      this.#env.fail(error);
    }
  };
}
