/** A watch on a tenant's database. It keeps the replica awake, and resumes if the replica is restarted. */
import { ConsensusError, type LogIndex } from 'zlayer-consensus';
import { whenAborted } from 'zlayer-consensus/toolkit';
import { type TableChange, withEndCallback } from '../replica/watch/table-changes.ts';

/** A watch on one awake replica. */
export interface Subscription {
  readonly changes: AsyncGenerator<TableChange, void>;
  /** Lets the replica hibernate. Idempotent. */
  readonly release: () => void;
}

export interface TenantWatchDeps {
  /** Wakes the replica, or rejects with the reason why it is gone. */
  readonly subscribe: (from: LogIndex) => Promise<Subscription>;
  readonly onEnd: () => void;
}

export class TenantWatch {
  readonly changes: AsyncGenerator<TableChange, void>;
  readonly #deps: TenantWatchDeps;
  readonly #signal: AbortSignal | undefined;
  readonly #stopListening: (() => void) | undefined;
  #position: LogIndex;
  #subscription: Promise<Subscription>;
  #hasEnded = false;

  constructor(from: LogIndex, signal: AbortSignal | undefined, deps: TenantWatchDeps) {
    this.#deps = deps;
    this.#signal = signal;
    this.#position = from;
    this.#subscription = this.#subscribe();
    this.#stopListening = signal && whenAborted(signal, this.end);
    this.changes = withEndCallback(this.#follow(), this.end);
  }

  /** Ends the iterator. The iterator throws if the signal has aborted, and otherwise finishes normally. Idempotent. */
  readonly end = (): void => {
    this.#hasEnded = true;
    this.#stopListening?.();
    this.#release();
    this.#deps.onEnd();
  };

  async *#follow(): AsyncGenerator<TableChange, void> {
    try {
      while (!this.#hasEnded) {
        yield* this.#untilReplicaStops(await this.#subscription);
        if (!this.#hasEnded) {
          this.#subscription = this.#subscribe();
        }
      }
      this.#signal?.throwIfAborted();
    } catch (error) {
      this.#signal?.throwIfAborted();
      // The shutdown of the host ends a watch as `Database.close` does.
      const isShutdown = ConsensusError.is(error) && error.code === 'STOPPED';
      if (!this.#hasEnded && !isShutdown) {
        throw error;
      }
    } finally {
      this.end();
    }
  }

  async *#untilReplicaStops({ changes }: Subscription): AsyncGenerator<TableChange, void> {
    try {
      for await (const change of changes) {
        this.#position = change.position;
        yield change;
      }
    } catch (error) {
      // Ignore a fatal error of the replica. The next subscription either restarts the replica, or reports why that is
      // impossible.
      const isFatal = ConsensusError.is(error) && error.code === 'FATAL';
      if (!isFatal) {
        throw error;
      }
    }
  }

  #subscribe(): Promise<Subscription> {
    const subscription = this.#deps.subscribe(this.#position);
    // Prevent an unhandled rejection. The iterator's `next` reports the failure, but may be called much later.
    subscription.catch(() => undefined);
    return subscription;
  }

  #release(): void {
    this.#subscription.then(
      ({ changes, release }) => {
        release();
        return changes.return();
      },
      // A failed subscription has nothing to release.
      () => undefined,
    );
  }
}
