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

/** Larger appends are split, so that `oldestWriteMs` advances on a busy disk, but not on one that hangs. */
const CHUNK_BYTES: number = 4 * 1024 * 1024;

type Work = PersistEffect | InstallSnapshotEffect;

interface Batch {
  /** The core's sequence number of the last write in the batch. */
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
  #resolveStop: (() => void) | null = null;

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
      this.#startQueued();
    }
  }

  /** Purges the log up to `upTo`, after all earlier writes. Completion is not reported. */
  purge(upTo: LogId): void {
    if (this.#isStopped) {
      return;
    }
    this.#purgeTo = upTo;
    this.#startQueued();
  }

  /** Records the commit position for the next restart. Completion is not reported. */
  saveCommitted(committed: LogId): void {
    if (!this.#isStopped) {
      this.#failOnRejection(this.#deps.logStore.saveCommitted(committed));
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
      this.#resolveStop = resolve;
    });
  }

  get #hasCapacity(): boolean {
    return !this.#isInstalling && this.#inFlight.length < MAX_BATCHES_IN_FLIGHT;
  }

  #startQueued(): void {
    while (this.#queue.length > 0 && this.#hasCapacity) {
      const first = this.#queue[0];
      if (first?.type === 'install-snapshot') {
        // Earlier writes must complete before the snapshot replaces the log.
        if (this.#inFlight.length > 0) {
          return;
        }
        this.#queue.shift();
        this.#isInstalling = true;
        this.#failOnRejection(this.#install(first));
        return;
      }
      this.#write(this.#takeBatch());
    }
    this.#issuePurge();
  }

  /**
   * Starts the pending purge once the queue is empty. Entry 100 may be committed by other nodes and applied here while
   * it is still in the queue. A purge up to 100 would then reach beyond the entries that the store has received.
   */
  #issuePurge(): void {
    const upTo = this.#purgeTo;
    if (upTo === null || this.#isInstalling || this.#queue.length > 0) {
      return;
    }
    this.#purgeTo = null;
    this.#failOnRejection(this.#deps.logStore.purge(upTo));
  }

  /** Removes the queued writes up to the next snapshot installation. */
  #takeBatch(): PersistEffect[] {
    const installAt = this.#queue.findIndex(({ type }) => type === 'install-snapshot');
    const waiting = this.#queue;
    this.#queue = installAt === -1 ? [] : waiting.splice(installAt);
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
   * Passes the writes to the store. The hard state goes first. Otherwise a crash could leave an entry of term 5 on a
   * disk whose hard state has term 4, and the node would refuse to start.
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
    let unwritten: (readonly Entry[])[] = [];
    for (const { truncateFrom, entries } of effects) {
      if (truncateFrom !== null) {
        if (unwritten.length > 0) {
          writes.push(this.#append(unwritten.flat()));
        }
        unwritten = [];
        writes.push(logStore.truncate(truncateFrom));
      }
      if (entries.length > 0) {
        unwritten.push(entries);
      }
    }
    if (unwritten.length > 0) {
      writes.push(this.#append(unwritten.flat()));
    }
    return Promise.all(writes);
  }

  #append(entries: readonly Entry[]): Promise<unknown> {
    return entries.length === 1 ? this.#deps.logStore.append(entries) : this.#appendInChunks(entries);
  }

  #appendInChunks(entries: readonly Entry[]): Promise<unknown> {
    const { clock } = this.#env;
    const { logStore } = this.#deps;
    const chunkStarts = [0];
    let bytes = 0;
    for (let at = 1; at < entries.length; at += 1) {
      bytes += entries[at - 1]?.payload.byteLength ?? 0;
      if (bytes >= CHUNK_BYTES) {
        chunkStarts.push(at);
        bytes = 0;
      }
    }
    if (chunkStarts.length === 1) {
      return logStore.append(entries);
    }
    const appendChunk = async (start: number, chunk: number): Promise<void> => {
      const end = chunkStarts[chunk + 1] ?? entries.length;
      await logStore.append(entries.slice(start, end));
      this.#progressMs = clock.nowMs();
    };
    return Promise.all(chunkStarts.map(appendChunk));
  }

  async #install(effect: InstallSnapshotEffect): Promise<void> {
    await this.#deps.install(effect);
    this.#isInstalling = false;
    this.#report(effect.seq, effect.afterDurable);
    this.#afterWrite();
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
    this.#afterWrite();
  }

  #report(seq: number, messages: readonly OutgoingMessage[]): void {
    if (!this.#isStopped) {
      this.#deps.onDurable(seq, messages);
    }
  }

  #afterWrite(): void {
    if (!this.#isStopped) {
      this.#startQueued();
    } else if (this.#inFlight.length === 0 && !this.#isInstalling) {
      this.#resolveStop?.();
    }
  }

  #failOnRejection(work: Promise<void>): void {
    work.catch(this.#fail);
  }

  readonly #fail = (error: unknown): void => {
    this.#isStopped = true;
    this.#inFlight.length = 0;
    this.#isInstalling = false;
    this.#resolveStop?.();
    if (!this.#hasFailed) {
      this.#hasFailed = true;
      this.#env.fail(error);
    }
  };
}
