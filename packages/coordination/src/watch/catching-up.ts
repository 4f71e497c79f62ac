/**
 * Those who are behind read the history in the state together, one piece a turn: a client that comes back resumes all of its
 * watches at once, and each by itself would keep the node from everything else.
 */
import type { Change } from '../core/rows.ts';
import type { StateReader } from '../core/state.ts';
import { CompactedError } from '../errors.ts';
import type { Ports } from '../system/system-ports.ts';
import type { Watcher } from './watcher.ts';
import { WatcherIndex } from './watcher-index.ts';

/** So many changed keys are looked at before the event loop has its turn. */
const KEYS_PER_TURN = 1000;
/** So much of a value counts as another key, and so many watchers that are told. */
const BYTES_PER_KEY = 4096;
const WATCHERS_PER_KEY = 10;

export interface CatchingUpParts extends Pick<Ports, 'timers'> {
  readState<T>(read: (state: StateReader) => T): T;
}

export class CatchingUp {
  readonly #parts: CatchingUpParts;
  readonly #onCurrent: (watcher: Watcher) => void;
  /** Who has waited longest comes first. */
  readonly #behind = new Set<Watcher>();
  #isScheduled = false;

  /** `onCurrent` gets those who have seen all there is. Whoever has no room for more is forgotten. */
  constructor(parts: CatchingUpParts, onCurrent: (watcher: Watcher) => void) {
    this.#parts = parts;
    this.#onCurrent = onCurrent;
  }

  /** @throws CompactedError */
  add(watcher: Watcher): void {
    const [revision, compactRevision] = this.#parts.readState(
      (state) => [state.revision, state.compactRevision] as const,
    );
    if (watcher.nextRevision < compactRevision) {
      throw new CompactedError(watcher.nextRevision, compactRevision);
    }
    if (watcher.nextRevision > revision) {
      this.delete(watcher);
      this.#onCurrent(watcher);
    } else {
      this.#behind.add(watcher);
      this.#schedule();
    }
  }

  delete(watcher: Watcher): void {
    this.#behind.delete(watcher);
  }

  /** All of them, who are forgotten. */
  clear(): readonly Watcher[] {
    const all = [...this.#behind];
    this.#behind.clear();
    return all;
  }

  #schedule(): void {
    if (this.#isScheduled || this.#behind.size === 0) {
      return;
    }
    this.#isScheduled = true;
    this.#parts.timers.scheduleImmediate(() => {
      this.#isScheduled = false;
      const served = this.#takeNext();
      try {
        this.#parts.readState((state) => this.#offerPiece(state, served));
      } catch (error) {
        for (const watcher of served) {
          watcher.fail(error);
        }
      }
      this.#schedule();
    });
  }

  /** The first in line, and those who are near enough to share a piece with it. */
  #takeNext(): readonly Watcher[] {
    const [first] = this.#behind;
    const isNear = ({ nextRevision }: Watcher): boolean =>
      Math.abs(nextRevision - (first?.nextRevision ?? 0)) < KEYS_PER_TURN;
    const served = [...this.#behind].filter(isNear);
    for (const watcher of served) {
      this.#behind.delete(watcher);
    }
    return served;
  }

  #offerPiece(state: StateReader, served: readonly Watcher[]): void {
    const index = new WatcherIndex();
    let fromRevision = Number.POSITIVE_INFINITY;
    for (const watcher of served) {
      if (watcher.nextRevision < state.compactRevision) {
        watcher.fail(new CompactedError(watcher.nextRevision, state.compactRevision));
      } else {
        index.add(watcher);
        fromRevision = Math.min(fromRevision, watcher.nextRevision);
      }
    }
    const nextRevision = index.size === 0 ? 0 : offerFrom(fromRevision, state, index);
    for (const watcher of index.clear()) {
      watcher.skipTo(nextRevision);
      if (nextRevision > state.revision) {
        this.#onCurrent(watcher);
      } else {
        this.#behind.add(watcher);
      }
    }
  }
}

/** Returns the first revision that was not offered. */
function offerFrom(fromRevision: number, state: StateReader, index: WatcherIndex): number {
  let keyCount = 0;
  for (const [revision, changes] of state.history(fromRevision)) {
    if (keyCount >= KEYS_PER_TURN || index.size === 0) {
      return revision;
    }
    keyCount += changes.reduce(withWeight, 0) + index.offer(state, revision, changes) / WATCHERS_PER_KEY;
  }
  return state.revision + 1;
}

function withWeight(keyCount: number, [, value]: Change): number {
  return keyCount + 1 + (value?.byteLength ?? 0) / BYTES_PER_KEY;
}
