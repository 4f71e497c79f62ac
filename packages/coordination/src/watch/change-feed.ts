/**
 * Tells those who watch keys what was changed.
 *
 * Whoever keeps up is told of each request as it is applied. Whoever does not, begins with an old revision or outlives
 * the installation of a snapshot reads the history in the state instead, until there is nothing left to read.
 */
import { checkRequest } from '../core/check-request.ts';
import type { SingleResponse } from '../core/requests.ts';
import type { StateReader } from '../core/state.ts';
import { CoordinationError } from '../errors.ts';
import { CatchingUp, type CatchingUpParts } from './catching-up.ts';
import { type WatchedRevision, Watcher, type WatchRequest } from './watcher.ts';
import { WatcherIndex } from './watcher-index.ts';

export interface WatchOptions {
  /** Ends the watch, and the loop over it. */
  readonly signal?: AbortSignal;
}

export interface Watch extends AsyncIterableIterator<WatchedRevision> {
  /**
   * The newest revision, if the reader waits for the next one and has dealt with all before; else `null`. For those who
   * want to go on from there later, although nothing happened to their keys.
   */
  readonly idleRevision: number | null;
}

export class ChangeFeed {
  readonly #parts: CatchingUpParts;
  readonly #catchingUp: CatchingUp;
  /** Those who have seen all there is. */
  readonly #current = new WatcherIndex();
  /** All who are current have been told of it. */
  #toldRevision = 0;
  /** Of the state; `null` when that has to be asked. */
  #knownRevision: number | null = null;
  #isClosed = false;

  constructor(parts: CatchingUpParts) {
    this.#parts = parts;
    this.#catchingUp = new CatchingUp(parts, (watcher) => this.#current.add(watcher));
  }

  /** Of the state; `null` when that is closed. */
  get newestRevision(): number | null {
    if (this.#isClosed) {
      return null;
    }
    this.#knownRevision ??= this.#parts.readState(({ revision }) => revision);
    return this.#knownRevision;
  }

  /** See `CoordinationStateMachine.watch`. */
  watch(request: WatchRequest, { signal }: WatchOptions): Watch {
    const { fromRevision = this.#askRevision() + 1, ...range } = request;
    checkRequest({ type: 'range', key: range.key, ...(range.end && { end: range.end }), revision: fromRevision });
    const watcher = new Watcher(request, fromRevision);
    // At once: what is changed before the first value is asked for belongs to it.
    this.#catchingUp.add(watcher);
    // Thousands may be given the same signal, and Node.js looks at all listeners that it has for each one that comes.
    const own = signal && AbortSignal.any([signal]);
    const end = (): void => {
      own?.removeEventListener('abort', end);
      this.#current.delete(watcher);
      this.#catchingUp.delete(watcher);
      watcher.end();
    };
    own?.addEventListener('abort', end);
    if (own?.aborted === true) {
      end();
    }
    const shown = this.#show(watcher, end);
    const idleRevision = (): number | null =>
      watcher.isWaitedFor && this.#current.has(watcher) ? this.newestRevision : null;
    return {
      next: () => shown.next(),
      // A generator that was never asked for anything runs nothing when it is left.
      return: () => {
        end();
        return shown.return();
      },
      get idleRevision() {
        return idleRevision();
      },
      [Symbol.asyncIterator]() {
        return this;
      },
    };
  }

  /** Called within each apply: a compaction may follow that leaves nothing to read afterwards. */
  onApplied(state: StateReader, response: SingleResponse): void {
    if (response.type === 'refused') {
      return;
    }
    this.#knownRevision = response.revision;
    if (this.#current.size === 0) {
      return;
    }
    try {
      const { revision } = response;
      this.#current.offer(state, revision, state.changesBy(revision));
      this.#toldRevision = revision;
    } catch {
      // The request is applied, whatever becomes of those who watch: they will meet the failure when they read.
      this.interrupt();
    }
  }

  /** The state was replaced: all go on with its history. */
  interrupt(): void {
    this.#knownRevision = null;
    for (const watcher of this.#current.clear()) {
      watcher.skipTo(this.#toldRevision + 1);
      watcher.wake();
    }
  }

  open(): void {
    this.#isClosed = false;
  }

  close(): void {
    this.#isClosed = true;
    this.interrupt();
    for (const watcher of this.#catchingUp.clear()) {
      watcher.wake();
    }
  }

  async *#show(watcher: Watcher, end: () => void): AsyncGenerator<WatchedRevision, void, undefined> {
    try {
      while (!watcher.isEnded) {
        const next = watcher.take(this.#askRevision());
        if (next !== null) {
          yield next;
          continue;
        }
        if (!this.#current.has(watcher)) {
          this.#catchingUp.add(watcher);
        }
        await watcher.news();
      }
    } finally {
      end();
    }
  }

  #askRevision(): number {
    const { newestRevision } = this;
    if (newestRevision !== null) {
      return newestRevision;
    }
    throw new CoordinationError('CLOSED', 'the node whose state is watched was stopped');
  }
}
