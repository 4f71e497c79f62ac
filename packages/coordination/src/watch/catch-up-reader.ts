/**
 * Replays history to watchers that are behind. Watchers at similar revisions share one scan, and each event-loop tick
 * reads one bounded chunk. A client that reconnects resumes all of its watches at once; a separate scan for each would
 * block the node.
 */
import type { Slices } from 'zlayer-consensus/toolkit';
import type { Change } from '../core/rows.ts';
import type { ChangeKey, StateReader } from '../core/state.ts';
import { compactedError } from '../errors.ts';
import type { Ports } from '../system/system-ports.ts';
import type { Watcher } from './watcher.ts';
import { WatcherIndex } from './watcher-index.ts';

/** The work per tick, measured in changed keys. */
const KEYS_PER_TICK = 1000;
/** One changed key costs as much as `BYTES_PER_KEY` bytes of values, or as notifying `WATCHERS_PER_KEY` watchers. */
const BYTES_PER_KEY = 4096;
const WATCHERS_PER_KEY = 10;

export interface CatchUpDeps extends Pick<Ports, 'timers'> {
  /** The time budget per turn of the event loop. Replaying history shares it with delivering events to readers. */
  readonly slices: Slices;
  readState<T>(read: (state: StateReader) => T): T;
}

export class CatchUpReader {
  readonly #deps: CatchUpDeps;
  readonly #onCurrent: (watcher: Watcher) => void;
  /** The watchers that need history, in the order in which they will be served. */
  readonly #behind = new Set<Watcher>();
  /**
   * The watchers that wait for a large deletion, whose changes are written over several requests. They have read all of
   * its changes so far.
   */
  readonly #waiting = new Set<Watcher>();
  #isScheduled = false;

  /**
   * `onCurrent` receives each watcher that has caught up. A watcher whose queue is full is dropped until it is added
   * again.
   */
  constructor(deps: CatchUpDeps, onCurrent: (watcher: Watcher) => void) {
    this.#deps = deps;
    this.#onCurrent = onCurrent;
  }

  /** @throws RevisionCompactedError */
  add(watcher: Watcher): void {
    const [revision, compactRevision] = this.#deps.readState(
      (state) => [state.revision, state.compactRevision] as const,
    );
    if (watcher.nextRevision < compactRevision) {
      throw compactedError(watcher.nextRevision, compactRevision);
    }
    if (watcher.nextRevision > revision) {
      this.delete(watcher);
      this.#onCurrent(watcher);
    } else {
      this.#waiting.delete(watcher);
      this.#behind.add(watcher);
      this.#schedule();
    }
  }

  delete(watcher: Watcher): void {
    this.#behind.delete(watcher);
    this.#waiting.delete(watcher);
  }

  /**
   * Lets the watchers that wait for an unfinished deletion check for new changes. Call it whenever the state has
   * changed.
   */
  resume(): void {
    if (this.#waiting.size > 0) {
      for (const watcher of this.#waiting) {
        this.#behind.add(watcher);
      }
      this.#waiting.clear();
      this.#schedule();
    }
  }

  /** Removes and returns all watchers. */
  clear(): readonly Watcher[] {
    const all = [...this.#behind, ...this.#waiting];
    this.#behind.clear();
    this.#waiting.clear();
    return all;
  }

  #schedule(): void {
    if (this.#isScheduled || this.#behind.size === 0) {
      return;
    }
    this.#isScheduled = true;
    this.#deps.timers.scheduleImmediate(async () => {
      // Wait for the time budget, behind the readers that are already waiting. A reader that empties its queue
      // meanwhile can then join this scan.
      await this.#deps.slices.whenInBudget();
      this.#isScheduled = false;
      if (this.#behind.size === 0) {
        return;
      }
      const served = this.#takeNext();
      try {
        this.#deps.readState((state) => this.#offerChunk(state, served));
      } catch (error) {
        for (const watcher of served) {
          watcher.fail(error);
        }
      }
      this.#schedule();
    });
  }

  /** Removes the longest-waiting watcher and all watchers that are close enough to share a chunk with it. */
  #takeNext(): readonly Watcher[] {
    const [first] = this.#behind;
    const isNear = ({ nextRevision, nextChange }: Watcher): boolean => {
      if (nextChange !== first?.nextChange) {
        return false;
      }
      const isInsideRevision = nextChange > 0;
      const distance = Math.abs(nextRevision - first.nextRevision);
      return isInsideRevision ? distance === 0 : distance < KEYS_PER_TICK;
    };
    const served = [...this.#behind].filter(isNear);
    for (const watcher of served) {
      this.#behind.delete(watcher);
    }
    return served;
  }

  #offerChunk(state: StateReader, served: readonly Watcher[]): void {
    const index = new WatcherIndex();
    let fromRevision = Number.POSITIVE_INFINITY;
    for (const watcher of served) {
      if (watcher.nextRevision < state.compactRevision) {
        watcher.fail(compactedError(watcher.nextRevision, state.compactRevision));
      } else {
        index.add(watcher);
        fromRevision = Math.min(fromRevision, watcher.nextRevision);
      }
    }
    const nextChange = served[0]?.nextChange ?? 0;
    if (index.size === 0) {
      return;
    }
    const needsParts = nextChange > 0 || isUnfinished(state, fromRevision) || isLarge(state, fromRevision);
    if (needsParts) {
      this.#offerPart(state, [fromRevision, nextChange], index);
      return;
    }
    const nextRevision = offerFrom(fromRevision, state, index);
    for (const watcher of index.clear()) {
      watcher.skipTo(nextRevision);
      this.#continue(watcher, state);
    }
  }

  /** Offers the next changes of a large or unfinished revision. */
  #offerPart(state: StateReader, [revision, nextChange]: ChangeKey, index: WatcherIndex): void {
    for (const watcher of index.clear(({ nextRevision }) => nextRevision > revision)) {
      this.#behind.add(watcher);
    }
    const changes = state.changesBy(revision, nextChange, KEYS_PER_TICK);
    index.offerPart(state, revision, changes);
    for (const watcher of index.clear()) {
      if (changes.length === KEYS_PER_TICK) {
        this.#behind.add(watcher);
      } else if (watcher.mustWaitFor(revision, state.deletions)) {
        this.#waiting.add(watcher);
      } else {
        const hasRoom = watcher.endParts();
        if (hasRoom) {
          this.#continue(watcher, state);
        }
      }
    }
  }

  #continue(watcher: Watcher, state: StateReader): void {
    if (watcher.nextRevision > state.revision) {
      this.#onCurrent(watcher);
    } else {
      this.#behind.add(watcher);
    }
  }
}

/** Offers one chunk of history. Returns the first revision that was not offered. */
function offerFrom(fromRevision: number, state: StateReader, index: WatcherIndex): number {
  let keyCount = 0;
  for (const [revision, changes] of state.history(fromRevision, KEYS_PER_TICK)) {
    const needsParts = changes.length === KEYS_PER_TICK || isUnfinished(state, revision);
    if (keyCount >= KEYS_PER_TICK || index.size === 0 || needsParts) {
      return revision;
    }
    const watcherCount = index.offer(state, revision, changes);
    keyCount += changes.reduce(withWeight, 0) + watcherCount / WATCHERS_PER_KEY;
  }
  return state.revision + 1;
}

function isLarge(state: StateReader, revision: number): boolean {
  return state.changesBy(revision, KEYS_PER_TICK - 1, 1).length > 0;
}

function isUnfinished({ deletions }: StateReader, revision: number): boolean {
  return deletions.some((deletion) => deletion.revision === revision);
}

function withWeight(keyCount: number, [, value]: Change): number {
  return keyCount + 1 + (value?.byteLength ?? 0) / BYTES_PER_KEY;
}
