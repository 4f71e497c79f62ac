/** Fixtures: the storage that an adapter under test uses, and the faults that can be injected into it. */

import type { StoreIdentity } from 'zlayer-consensus/ports';
import { BOOLEAN, FUNCTION, type OptionRules, required } from 'zlayer-consensus/toolkit';

/**
 * The storage behind one store, such as a directory, a database or a block of memory. It is initially empty.
 *
 * Only `make` is required. Each other method belongs to a capability, which is declared in the `capabilities` option of
 * the suite. Cases that need an undeclared capability are listed in `notCovered`.
 */
export interface Fixture<Store> {
  /**
   * Creates an unopened store on this fixture's data. The previous store has been closed or crashed by then, except in
   * the `lock` cases.
   */
  make(): Store | Promise<Store>;
  /** Deletes the data, and releases any resources that crashed stores still hold. */
  remove?(): void | Promise<void>;
  /** A string that corruption errors must contain, such as the path. Omit it if there is none. */
  readonly location?: string;
  /**
   * Kills the current store, so that none of its further operations reach the data. Required by the `crash` capability.
   *
   * The store is never used or closed again, and its promises may stay pending. The next `make` represents a new
   * process.
   *
   * @param seed Selects the kind of crash. After `kill -9`, everything written survives, synced or not. After a power
   * failure, some or all unsynced writes are lost, and the last one may be torn. A fixture that simulates both finds
   * more bugs.
   */
  crash?(seed: number): void | Promise<void>;
  /**
   * Allows the given number of disk operations, and blocks all later ones until `crash` is called. Blocked operations
   * never complete. Required by `crash-points`.
   *
   * @returns A promise that resolves when the first operation is blocked. It never rejects.
   */
  freezeAfter?(operations: number): Promise<void>;
  /**
   * Makes the next write fail after writing some of its bytes, or makes the next sync fail. `full` makes every write
   * fail until `clearFaults` is called. Required by `faults`.
   */
  failNext?(fault: FixtureFault): void;
  /** Cancels the fault set by `failNext`, whether or not it has occurred. Required by `faults`. */
  clearFaults?(): void;
}

/** The identity of the node's log, with which the suites open snapshot stores and state machines. */
export const LOG_IDENTITY: StoreIdentity = Object.freeze({
  nodeId: 1,
  instanceId: 'log-1',
  clusterId: 'log-1/suite',
  clusterName: 'suite',
});

/** The identity of a log that was restored or replaced. */
export const OTHER_LOG_IDENTITY: StoreIdentity = Object.freeze({ ...LOG_IDENTITY, instanceId: 'log-2' });

/**
 * A disk error to inject. If the fixture is a database that only exposes commits, all three faults make its next commit
 * fail.
 */
export type FixtureFault = 'write' | 'sync' | 'full';

/**
 * A fault that a fixture can inject, or an optional guarantee of the store.
 *
 * - `crash`: the fixture can kill the current store, as a power failure would (`Fixture.crash`).
 * - `crash-points`: the fixture can kill the store at any single disk operation (`Fixture.freezeAfter`). Requires
 *   `crash`.
 * - `faults`: the fixture can make disk operations fail (`Fixture.failNext` and `Fixture.clearFaults`).
 * - `corruption`: the fixture can corrupt stored data (the fixture's `corrupt` method).
 * - `lock`: an open store prevents a second store from opening the same data.
 */
export type FixtureCapability = 'crash' | 'crash-points' | 'faults' | 'corruption' | 'lock';

const REASONS: Readonly<Record<FixtureCapability, string>> = {
  crash: 'the fixture cannot crash a store',
  'crash-points': 'the fixture cannot crash a store at a chosen disk operation',
  faults: 'the fixture cannot make disk operations fail',
  corruption: 'the fixture cannot corrupt stored data',
  lock: 'the store does not lock its data against a second store',
};

/** Declares what the fixtures of a suite support. Cases that need more are listed in `notCovered`. */
export interface CapabilityOptions {
  /** True if the data survives closing a store and opening a new one on the same fixture. */
  readonly persistent: boolean;
  /** Optional capabilities of the fixtures. Default: none. */
  readonly capabilities?: readonly FixtureCapability[];
}

/** Returns the reason to skip cases that need all of these capabilities, or `null` if they can run. */
export function skipReasonFor(
  { persistent, capabilities = [] }: CapabilityOptions,
  ...needed: readonly FixtureCapability[]
): string | null {
  if (!persistent) {
    return 'the store does not retain its data when it is closed (persistent: false)';
  }
  const missing = needed.find((capability) => !capabilities.includes(capability));
  return missing === undefined ? null : `${REASONS[missing]} (capabilities: no '${missing}')`;
}

/** The rules for the options that the suites of all stores have. */
export const SUITE_OPTIONS: OptionRules<CapabilityOptions & { create(): unknown }> = {
  persistent: required(BOOLEAN),
  capabilities: true,
  create: required(FUNCTION),
};
