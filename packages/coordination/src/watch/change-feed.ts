/**
 * Tells those who watch keys what was changed.
 *
 * Whoever keeps up is told of each request as it is applied. Whoever does not, begins with an old revision or outlives
 * the installation of a snapshot reads the history in the state instead, until there is nothing left to read.
 */
import { checkRequest } from '../core/check-request.ts';
import type { SingleResponse } from '../core/requests.ts';
import type { Head, Row } from '../core/rows.ts';
import type { StateReader } from '../core/state.ts';
import { CompactedError, CoordinationError } from '../errors.ts';
import type { Ports } from '../system/system-ports.ts';
import type { WatchedRevision, WatchRequest } from './watcher.ts';
import { Watcher } from './watcher.ts';
import { WatcherIndex } from './watcher-index.ts';

/** So many changed keys are looked at before the event loop has its turn. */
const HISTORY_KEYS_PER_TURN = 1000;
/** So much of a value counts as another key. */
const BYTES_PER_KEY = 4096;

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

export interface ChangeFeedParts extends Pick<Ports, 'timers'> {
  readState<T>(read: (state: StateReader) => T): T;
}

export class ChangeFeed {
  readonly #parts: ChangeFeedParts;
  /** Those who have seen all there is. */
  readonly #current = new WatcherIndex();
  /** All who are current have been told of it. */
  #toldRevision = 0;
  /** Of the state; `null` when that has to be asked. */
  #knownRevision: number | null = null;
  #isClosed = false;

  constructor(parts: ChangeFeedParts) {
    this.#parts = parts;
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
    this.#follow(watcher);
    // Thousands may be given the same signal, and Node.js looks at all listeners that it has for each one that comes.
    const own = signal && AbortSignal.any([signal]);
    const end = (): void => {
      own?.removeEventListener('abort', end);
      this.#current.delete(watcher);
      watcher.wake();
    };
    own?.addEventListener('abort', end);
    const shown = this.#show(watcher, own, end);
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
      const changes = state.changesBy(revision);
      const rowOf = remembered(state);
      for (const watcher of this.#current.concernedBy(changes.map(([key]) => key))) {
        if (!watcher.offer(revision, changes, rowOf)) {
          this.#current.delete(watcher);
        }
      }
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
  }

  async *#show(
    watcher: Watcher,
    signal: AbortSignal | undefined,
    end: () => void,
  ): AsyncGenerator<WatchedRevision, void, undefined> {
    try {
      while (signal?.aborted !== true) {
        const next = watcher.take(this.#askRevision());
        if (next !== null) {
          yield next;
        } else if (this.#follow(watcher)) {
          await watcher.news();
        } else {
          await new Promise<void>((resolve) => this.#parts.timers.nextTurn(resolve));
        }
      }
    } finally {
      end();
    }
  }

  /** Reads a piece of the history. Returns whether that was the last. */
  #follow(watcher: Watcher): boolean {
    if (this.#current.has(watcher)) {
      return true;
    }
    const isCurrent = this.#parts.readState((state) => offerHistory(state, watcher));
    if (isCurrent) {
      this.#current.add(watcher);
    }
    return isCurrent;
  }

  #askRevision(): number {
    const { newestRevision } = this;
    if (newestRevision !== null) {
      return newestRevision;
    }
    throw new CoordinationError('CLOSED', 'the node whose state is watched was stopped');
  }
}

function offerHistory(state: StateReader, watcher: Watcher): boolean {
  const { nextRevision } = watcher;
  if (nextRevision < state.compactRevision) {
    throw new CompactedError(nextRevision, state.compactRevision);
  }
  let keyCount = 0;
  for (const [revision, changes] of state.history(nextRevision)) {
    if (keyCount >= HISTORY_KEYS_PER_TURN || !watcher.offer(revision, changes, (head) => state.rowOf(head))) {
      return false;
    }
    keyCount = changes.reduce((count, [, value]) => count + 1 + (value?.byteLength ?? 0) / BYTES_PER_KEY, keyCount);
  }
  watcher.skipTo(state.revision + 1);
  return true;
}

/** Many may watch the same key. */
function remembered(state: StateReader): (head: Head) => Row {
  const known = new Map<string, Row>();
  return (head) => {
    const change = `${head[2]} ${head[0]}`;
    const row = known.get(change) ?? state.rowOf(head);
    known.set(change, row);
    return row;
  };
}
