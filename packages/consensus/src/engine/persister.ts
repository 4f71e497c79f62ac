/** Writes what the core wants durable, in order and in batches, and only then sends what promises it. */
import type { InstallSnapshotEffect, OutgoingMessage, PersistEffect } from '../core/effect.ts';
import { type Entry, joinEntries } from '../core/entry.ts';
import type { HardState } from '../core/hard-state.ts';
import type { LogId } from '../core/ids.ts';
import type { Clock } from '../ports/clock.ts';
import type { LogStore } from '../ports/log-store.ts';
import type { Observer } from '../ports/telemetry.ts';

/** Batches handed to the store and not yet durable; more wait and grow into one larger batch. */
const MAX_BATCHES_IN_FLIGHT = 4;

/** More is handed over in pieces, so that a disk with much to write can be told from one that hangs. */
const PIECE_BYTES: number = 4 * 1024 * 1024;

type Work = PersistEffect | InstallSnapshotEffect;

interface Batch {
  readonly seq: number;
  readonly messages: readonly OutgoingMessage[];
  readonly startedMs: number;
  isDone: boolean;
}

export interface PersisterParts {
  readonly logStore: LogStore;
  readonly clock: Clock;
  readonly observer: Observer;
  /** Replaces state and log by a received snapshot; durable when it resolves. */
  readonly install: (effect: InstallSnapshotEffect) => Promise<void>;
  readonly onDurable: (seq: number, messages: readonly OutgoingMessage[]) => void;
  /** A write failed: nothing may be written or promised any more. */
  readonly onFailure: (error: unknown) => void;
}

export class Persister {
  readonly #parts: PersisterParts;
  #queue: Work[] = [];
  readonly #inFlight: Batch[] = [];
  /** What may go once all writes so far are handed to the store. */
  #purgeTo: LogId | null = null;
  /** When the store last finished something. */
  #progressMs = Number.NEGATIVE_INFINITY;
  #isInstalling = false;
  #isStopped = false;
  #hasFailed = false;
  #idle: (() => void) | null = null;

  constructor(parts: PersisterParts) {
    this.#parts = parts;
  }

  /** Since when the oldest write under way has made no progress, monotonic ms; `null` when there is none. */
  get oldestWriteMs(): number | null {
    const [oldest] = this.#inFlight;
    return oldest === undefined ? null : Math.max(oldest.startedMs, this.#progressMs);
  }

  enqueue(work: Work): void {
    if (this.#isStopped) {
      return;
    }
    if (work.type === 'persist' && this.#queue.length === 0 && this.#hasRoom) {
      this.#write([work]);
    } else {
      this.#queue.push(work);
      this.#pump();
    }
  }

  /** Entries up to here may go. Ordered behind all writes so far; nobody waits for it. */
  purge(upTo: LogId): void {
    if (this.#isStopped) {
      return;
    }
    this.#purgeTo = upTo;
    this.#pump();
  }

  /** Lets a restart know what was committed. Nobody waits for it. */
  saveCommitted(committed: LogId): void {
    if (!this.#isStopped) {
      this.#guard(this.#parts.logStore.saveCommitted(committed));
    }
  }

  /** Takes nothing more; resolves when what is under way has ended. */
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

  get #hasRoom(): boolean {
    return !this.#isInstalling && this.#inFlight.length < MAX_BATCHES_IN_FLIGHT;
  }

  #pump(): void {
    while (this.#queue.length > 0 && this.#hasRoom) {
      const first = this.#queue[0];
      if (first?.type === 'install-snapshot') {
        // What it replaces must be settled first.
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

  /** Applied entries may still wait for this disk: the log must not be cut beyond what was handed to it. */
  #issuePurge(): void {
    const upTo = this.#purgeTo;
    if (upTo === null || this.#isInstalling || this.#queue.length > 0) {
      return;
    }
    this.#purgeTo = null;
    this.#guard(this.#parts.logStore.purge(upTo));
  }

  /** All that waits, up to an installation. */
  #takeBatch(): PersistEffect[] {
    const end = this.#queue.findIndex(({ type }) => type === 'install-snapshot');
    const waiting = this.#queue;
    this.#queue = end === -1 ? [] : waiting.splice(end);
    return waiting as PersistEffect[];
  }

  #write(effects: readonly PersistEffect[]): void {
    const { clock } = this.#parts;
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

  /** The term first: no entry may be on disk in a term that the node could forget. */
  #issue(effects: readonly PersistEffect[]): Promise<unknown> {
    const { logStore } = this.#parts;
    const first = effects[0];
    if (effects.length === 1 && first?.hardState === null && first.truncateFrom === null && first.entries.length > 0) {
      return this.#append(first.entries);
    }
    const writes: Promise<unknown>[] = [];
    const hardState = effects.reduce<HardState | null>((latest, effect) => effect.hardState ?? latest, null);
    if (hardState !== null) {
      writes.push(logStore.saveHardState(hardState));
    }
    let lists: (readonly Entry[])[] = [];
    for (const { truncateFrom, entries } of effects) {
      if (truncateFrom !== null) {
        if (lists.length > 0) {
          writes.push(this.#append(joinEntries(lists)));
        }
        lists = [];
        writes.push(logStore.truncate(truncateFrom));
      }
      if (entries.length > 0) {
        lists.push(entries);
      }
    }
    if (lists.length > 0) {
      writes.push(this.#append(joinEntries(lists)));
    }
    return Promise.all(writes);
  }

  #append(entries: readonly Entry[]): Promise<unknown> {
    return entries.length === 1 ? this.#parts.logStore.append(entries) : this.#appendInPieces(entries);
  }

  #appendInPieces(entries: readonly Entry[]): Promise<unknown> {
    const { logStore, clock } = this.#parts;
    const starts = [0];
    let bytes = 0;
    for (let at = 1; at < entries.length; at += 1) {
      bytes += entries[at - 1]?.payload.byteLength ?? 0;
      if (bytes >= PIECE_BYTES) {
        starts.push(at);
        bytes = 0;
      }
    }
    if (starts.length === 1) {
      return logStore.append(entries);
    }
    const appendPiece = async (start: number, piece: number): Promise<void> => {
      await logStore.append(entries.slice(start, starts[piece + 1]));
      this.#progressMs = clock.nowMs();
    };
    return Promise.all(starts.map(appendPiece));
  }

  async #install(effect: InstallSnapshotEffect): Promise<void> {
    await this.#parts.install(effect);
    this.#isInstalling = false;
    this.#report(effect.seq, effect.afterDurable);
    this.#continue();
  }

  /** Batches are reported in their order, whatever order the store finished them in. */
  #onWritten(done: Batch): void {
    const { clock, observer } = this.#parts;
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
      this.#parts.onDurable(seq, messages);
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
      this.#parts.onFailure(error);
    }
  };
}
