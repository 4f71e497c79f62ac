/** Watchers that wait for a change, by their tables: a write costs nothing for those that it does not concern. */
import { whenAborted } from 'zlayer-consensus/internal';

export interface Sleeper {
  readonly tables: readonly string[];
  readonly signal: AbortSignal | undefined;
}

export class Sleepers {
  readonly #wakers = new Map<Sleeper, () => void>();
  readonly #ofTable = new Map<string, Set<Sleeper>>();

  /** Resolves when it is woken, or its signal aborts. */
  sleep(sleeper: Sleeper): Promise<void> {
    const { tables, signal } = sleeper;
    for (const table of tables) {
      this.#ofTable.set(table, (this.#ofTable.get(table) ?? new Set()).add(sleeper));
    }
    const stopListening = signal && whenAborted(signal, () => this.wake(sleeper));
    return new Promise((resolve) => {
      this.#wakers.set(sleeper, () => {
        stopListening?.();
        resolve();
      });
    });
  }

  /** Does nothing for one that is awake. */
  wake(sleeper: Sleeper): void {
    this.#wakers.get(sleeper)?.();
    this.#wakers.delete(sleeper);
    for (const table of sleeper.tables) {
      this.#ofTable.get(table)?.delete(sleeper);
    }
  }

  wakeFor(table: string): void {
    for (const sleeper of this.#ofTable.get(table) ?? []) {
      this.wake(sleeper);
    }
  }

  wakeAll(): void {
    for (const sleeper of this.#wakers.keys()) {
      this.wake(sleeper);
    }
    // Tables may be gone.
    this.#ofTable.clear();
  }
}
