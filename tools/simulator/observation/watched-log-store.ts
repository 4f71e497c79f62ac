/** A log store wrapper that reports all writes and their completion to an observer. */

import type {
  LogStore,
  LogStoreOpenOptions,
  LogStoreState,
  StoreIdentity,
} from '../../../packages/consensus/src/base/ports/log-store.ts';
import { type Entry, lastIndexOf } from '../../../packages/consensus/src/core/entry.ts';
import type { HardState } from '../../../packages/consensus/src/core/hard-state.ts';
import type { LogId, LogIndex } from '../../../packages/consensus/src/core/ids.ts';
import { LogImage, type LogWrite } from './log-image.ts';

export interface LogStoreWatcher {
  /** `found` is the contents of the store, or `null` if part of it cannot be read. */
  opened(state: LogStoreState, found: LogImage | null): void;
  /** Called before a write is passed to the store. */
  issued(write: LogWrite): void;
  durable(write: LogWrite): void;
  /** Called before a committed LogId is passed to the store. */
  committing(): void;
}

export class WatchedLogStore implements LogStore {
  readonly isDurable: boolean;
  readonly #inner: LogStore;
  readonly #watcher: LogStoreWatcher;

  constructor(inner: LogStore, watcher: LogStoreWatcher) {
    this.#inner = inner;
    this.isDurable = inner.isDurable;
    this.#watcher = watcher;
  }

  async open(options: LogStoreOpenOptions): Promise<LogStoreState> {
    const state = await this.#inner.open(options);
    this.#watcher.opened(state, await this.#readAll(state));
    return state;
  }

  saveIdentity(identity: StoreIdentity): Promise<void> {
    return this.#inner.saveIdentity(identity);
  }

  saveHardState(hardState: HardState): Promise<void> {
    return this.#write({ type: 'hard-state', hardState }, () => this.#inner.saveHardState(hardState));
  }

  saveCommitted(committed: LogId): Promise<void> {
    this.#watcher.committing();
    return this.#inner.saveCommitted(committed);
  }

  append(entries: readonly Entry[]): Promise<void> {
    return this.#write({ type: 'append', entries }, () => this.#inner.append(entries));
  }

  truncate(fromIndex: LogIndex): Promise<void> {
    return this.#write({ type: 'truncate', fromIndex }, () => this.#inner.truncate(fromIndex));
  }

  purge(upTo: LogId): Promise<void> {
    return this.#write({ type: 'purge', upTo }, () => this.#inner.purge(upTo));
  }

  read(fromIndex: LogIndex, toIndex: LogIndex, maxBytes: number): Promise<readonly Entry[]> {
    return this.#inner.read(fromIndex, toIndex, maxBytes);
  }

  async freeBytes(): Promise<number> {
    return (await this.#inner.freeBytes?.()) ?? Number.POSITIVE_INFINITY;
  }

  close(): Promise<void> {
    return this.#inner.close();
  }

  /** Swallows read errors, because a node must not notice a corrupt entry before it reads that entry itself. */
  async #readAll({ hardState, lastPurged: purged, lastLogId }: LogStoreState): Promise<LogImage | null> {
    const entries: Entry[] = [];
    try {
      for (let fromIndex = purged.index + 1; fromIndex <= lastLogId.index;) {
        const found = await this.#inner.read(fromIndex, lastLogId.index + 1, Number.MAX_SAFE_INTEGER);
        const last = found.at(-1);
        if (last === undefined) {
          return null;
        }
        entries.push(...found);
        fromIndex = lastIndexOf(last) + 1;
      }
    } catch {
      return null;
    }
    return LogImage.of({ hardState, purged, entries });
  }

  #write(write: LogWrite, start: () => Promise<void>): Promise<void> {
    this.#watcher.issued(write);
    return start().then(() => this.#watcher.durable(write));
  }
}
