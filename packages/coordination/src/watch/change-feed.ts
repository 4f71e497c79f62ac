/**
 * Delivers changes to watchers.
 *
 * A current watcher (etcd: synced) is notified as each request is applied. A watcher that reads too slowly, starts at
 * an old revision or is interrupted by a snapshot installation reads the stored history until it has caught up.
 */
import { checkRequest } from '../core/check-request.ts';
import type { SingleResponse } from '../core/requests.ts';
import type { StateReader } from '../core/state.ts';
import { CoordinationError } from '../errors.ts';
import { type CatchUpDeps, CatchUpReader } from './catch-up-reader.ts';
import { type WatchedRevision, Watcher, type WatchRequest } from './watcher.ts';
import { WatcherIndex } from './watcher-index.ts';

/** Options of all watches. */
export interface WatchOptions {
  /** Ends the watch. The loop over it finishes without an error. */
  readonly signal?: AbortSignal;
}

/** An open watch. Iterate over it to receive the changes. */
export interface Watch extends AsyncIterableIterator<WatchedRevision> {
  /**
   * The current revision if the reader has consumed all events and is waiting for more; otherwise `null`. A reader can
   * resume from the revision after it, even if its keys have not changed for a long time.
   */
  readonly idleRevision: number | null;
}

export class ChangeFeed {
  readonly #deps: CatchUpDeps;
  readonly #catchUp: CatchUpReader;
  /** The watchers that have been offered every revision. */
  readonly #current = new WatcherIndex();
  /** The last revision that was offered to the current watchers. */
  #offeredRevision = 0;
  /** The cached revision of the store; `null` if it must be read again. */
  #knownRevision: number | null = null;
  #isClosed = false;

  constructor(deps: CatchUpDeps) {
    this.#deps = deps;
    this.#catchUp = new CatchUpReader(deps, (watcher) => this.#current.add(watcher));
  }

  /** The current revision of the store; `null` after `close`. */
  get newestRevision(): number | null {
    if (this.#isClosed) {
      return null;
    }
    this.#knownRevision ??= this.#deps.readState(({ revision }) => revision);
    return this.#knownRevision;
  }

  /** See `CoordinationStateMachine.watch`. */
  watch(request: WatchRequest, { signal }: WatchOptions): Watch {
    const { fromRevision = this.#requireRevision() + 1, ...range } = request;
    checkRequest({ type: 'range', key: range.key, ...(range.end && { end: range.end }), revision: fromRevision });
    const watcher = new Watcher(request, fromRevision);
    // Register now, so that changes made before the first `next()` are included.
    this.#catchUp.add(watcher);
    // Use a derived signal: thousands of watches may share one signal, and `addEventListener` is linear in its
    // listeners.
    const own = signal && AbortSignal.any([signal]);
    const end = (): void => {
      own?.removeEventListener('abort', end);
      this.#current.delete(watcher);
      this.#catchUp.delete(watcher);
      watcher.end();
    };
    own?.addEventListener('abort', end);
    if (own?.aborted === true) {
      end();
    }
    const revisions = this.#deliver(watcher, end);
    const idleRevision = (): number | null =>
      watcher.isReaderWaiting && this.#current.has(watcher) ? this.newestRevision : null;
    return {
      next: () => revisions.next(),
      // `return()` on a generator that has not started skips its `finally` block, so clean up here.
      return: () => {
        end();
        return revisions.return();
      },
      get idleRevision() {
        return idleRevision();
      },
      [Symbol.asyncIterator]() {
        return this;
      },
    };
  }

  /** Called synchronously for each applied request, because the next request may compact these changes away. */
  onApplied(state: StateReader, response: SingleResponse): void {
    if (response.type === 'rejected') {
      return;
    }
    this.#knownRevision = response.revision;
    if (this.#current.size === 0) {
      return;
    }
    try {
      const { revision } = response;
      this.#current.offer(state, revision, state.changesBy(revision));
      this.#offeredRevision = revision;
    } catch {
      // A failure here must not fail the apply. The watchers encounter it again when they read the history.
      this.interrupt();
    }
  }

  /** Makes all watchers continue from the stored history, for example after a snapshot has replaced the state. */
  interrupt(): void {
    this.#knownRevision = null;
    for (const watcher of this.#current.clear()) {
      watcher.skipTo(this.#offeredRevision + 1);
      watcher.wake();
    }
  }

  open(): void {
    this.#isClosed = false;
  }

  close(): void {
    this.#isClosed = true;
    this.interrupt();
    for (const watcher of this.#catchUp.clear()) {
      watcher.wake();
    }
  }

  async *#deliver(watcher: Watcher, end: () => void): AsyncGenerator<WatchedRevision, void, undefined> {
    try {
      while (!watcher.isEnded) {
        const next = watcher.take(this.#requireRevision());
        if (next !== null) {
          yield next;
          continue;
        }
        if (!this.#current.has(watcher)) {
          this.#catchUp.add(watcher);
        }
        await watcher.whenReadable();
      }
    } finally {
      end();
    }
  }

  #requireRevision(): number {
    const { newestRevision } = this;
    if (newestRevision !== null) {
      return newestRevision;
    }
    throw new CoordinationError('CLOSED', 'cannot watch: the node was shut down');
  }
}
