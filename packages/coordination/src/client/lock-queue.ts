/**
 * All who want one lock, in the order of their coming, for those of them who wait on this node. These share one list, which
 * a watch keeps current: if each looked for the one before it, a thousand would look at a million keys.
 */
import { CompactedError, CoordinationError } from '../errors.ts';
import type { CoordinationStateMachine } from '../state-machine/coordination-state-machine.ts';
import { itemOf, itemsOf, prefixRange } from './items.ts';

/** What becomes of one who waits: the token of the lock, or an error. */
type Outcome = Omit<PromiseWithResolvers<number>, 'promise'>;

export class LockQueue {
  readonly #state: CoordinationStateMachine;
  readonly #prefix: string;
  readonly #onEnd: () => void;
  /** Ends the watch, if there is one: the first one needs none. */
  #end: AbortController | null = null;
  readonly #waiting = new Map<string, Outcome>();
  /** The keys of all, with the revisions that created them. */
  #contenders: Map<string, number> = new Map();

  /** `onEnd`: nobody waits any more, and nobody may come to wait here. */
  constructor(state: CoordinationStateMachine, prefix: string, onEnd: () => void) {
    this.#state = state;
    this.#prefix = prefix;
    this.#onEnd = onEnd;
  }

  /** See `LockQueues`. */
  async whenFirst(key: string, signal: AbortSignal): Promise<number> {
    const { promise, ...outcome } = Promise.withResolvers<number>();
    const isFirst = this.#waiting.size === 0;
    this.#waiting.set(key, outcome);
    const onAbort = (): void => {
      outcome.reject(signal.reason);
      // A client that lost its connection may have asked again for the same key. That call keeps waiting.
      if (this.#waiting.get(key) === outcome) {
        this.#settle(key, () => undefined);
      }
    };
    signal.addEventListener('abort', onAbort, { once: true });
    if (isFirst) {
      void this.#run();
    } else {
      this.#join(key);
    }
    try {
      return await promise;
    } finally {
      signal.removeEventListener('abort', onAbort);
    }
  }

  /** The list may be behind: what is gone from the state already might never be seen there. */
  #join(key: string): void {
    const { keyValues } = this.#state.range({ type: 'range', key: Buffer.from(key) });
    if (keyValues.length === 0) {
      this.#lose(key);
    } else {
      this.#wakeFirst();
    }
  }

  async #run(): Promise<void> {
    while (this.#waiting.size > 0) {
      try {
        const revision = this.#read();
        if (this.#waiting.size > 0) {
          await this.#follow(revision + 1);
        }
      } catch (error) {
        // After a snapshot that no longer has the changes, all is read again.
        if (error instanceof CompactedError) {
          continue;
        }
        for (const key of this.#waiting.keys()) {
          this.#settle(key, ({ reject }) => reject(error));
        }
      }
    }
  }

  /** Returns the revision that the list is of. */
  #read(): number {
    const all = { type: 'range', ...prefixRange(this.#prefix), sortBy: 'createRevision', isKeysOnly: true } as const;
    const { keyValues, revision } = this.#state.range(all);
    this.#contenders = new Map(keyValues.map(itemOf).map(({ key, createRevision }) => [key, createRevision]));
    for (const key of this.#waiting.keys()) {
      if (!this.#contenders.has(key)) {
        this.#lose(key);
      }
    }
    this.#wakeFirst();
    return revision;
  }

  async #follow(fromRevision: number): Promise<void> {
    this.#end = new AbortController();
    const changes = this.#state.watch({ ...prefixRange(this.#prefix), fromRevision }, this.#end);
    for await (const { events } of itemsOf(changes)) {
      for (const { key, item } of events) {
        // A key that is there already keeps its place.
        if (item !== null) {
          this.#contenders.set(key, item.createRevision);
        } else if (this.#contenders.delete(key)) {
          this.#lose(key);
        }
      }
      this.#wakeFirst();
    }
  }

  #wakeFirst(): void {
    const [first] = this.#contenders;
    if (first !== undefined) {
      this.#settle(first[0], ({ resolve }) => resolve(first[1]));
    }
  }

  #lose(key: string): void {
    const error = new CoordinationError('LEASE_ENDED', 'somebody has deleted the key of who wants the lock');
    this.#settle(key, ({ reject }) => reject(error));
  }

  #settle(key: string, settle: (outcome: Outcome) => void): void {
    const outcome = this.#waiting.get(key);
    if (outcome === undefined) {
      return;
    }
    this.#waiting.delete(key);
    settle(outcome);
    if (this.#waiting.size > 0) {
      return;
    }
    this.#end?.abort();
    this.#onEnd();
  }
}
