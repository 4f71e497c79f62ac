/** The base of the contexts of the storage suites. */
import assert from 'node:assert/strict';
import type { Fixture, FixtureFault } from './fixture.ts';

/** Creates successive stores on one fixture, closes them, and injects faults. `Opened` is the result of `open`. */
export abstract class StoreContext<
  Store extends { close(): Promise<void> },
  Opened,
  OwnFixture extends Fixture<Store>,
> {
  protected readonly fixture: OwnFixture;
  #store: Store | null = null;
  /** False once the store has been closed or crashed. */
  #isAlive = false;
  #isFreezing = false;

  protected constructor(fixture: OwnFixture) {
    this.fixture = fixture;
  }

  /** The most recently created store. */
  get store(): Store {
    return this.#store ?? assert.fail('no store has been created');
  }

  /** Opens the current store. */
  abstract open(): Promise<Opened>;

  /** Creates the first store and calls `open`, if given. Releases the fixture if that fails. */
  protected async start(open?: () => Promise<Opened>): Promise<this> {
    try {
      await this.makeNext();
      await open?.();
      return this;
    } catch (error) {
      await this.close().catch(() => {});
      throw error;
    }
  }

  /** Closes the current store, if any, and creates a new one without opening it. */
  async makeNext(): Promise<Store> {
    await this.closeStore();
    this.#store = await this.fixture.make();
    this.#isAlive = true;
    return this.#store;
  }

  /** Closes the store and opens a new one on the same data. */
  async reopen(): Promise<Opened> {
    await this.makeNext();
    return await this.open();
  }

  /** Creates a second store without closing the current one. */
  async beside(): Promise<Store> {
    return await this.fixture.make();
  }

  async closeStore(): Promise<void> {
    if (this.#isAlive) {
      this.#isAlive = false;
      await this.store.close();
    }
  }

  /** Kills the current store. */
  async crash(seed: number): Promise<void> {
    this.#isAlive = false;
    this.#isFreezing = false;
    await methodOf(this.fixture, 'crash')(seed);
  }

  async crashAndReopen(seed: number): Promise<Opened> {
    await this.crash(seed);
    return await this.reopen();
  }

  freezeAfter(operations: number): Promise<void> {
    this.#isFreezing = true;
    return methodOf(this.fixture, 'freezeAfter')(operations);
  }

  failNext(fault: FixtureFault): void {
    methodOf(this.fixture, 'failNext')(fault);
  }

  clearFaults(): void {
    methodOf(this.fixture, 'clearFaults')();
  }

  async close(): Promise<void> {
    try {
      this.fixture.clearFaults?.();
      if (this.#isFreezing) {
        // The store is crashed instead of closed, because it would never finish closing on a frozen disk.
        await this.crash(0);
      }
      await this.closeStore();
    } finally {
      await this.fixture.remove?.();
    }
  }
}

/** Returns an optional fixture method that a declared capability requires, bound to the fixture. */
export function methodOf<P extends object, Name extends keyof P>(fixture: P, name: Name): NonNullable<P[Name]> {
  const method = fixture[name];
  if (typeof method !== 'function') {
    throw new TypeError(`the fixture has no ${String(name)}() method, which the declared capabilities require`);
  }
  return method.bind(fixture);
}
