/** The latency and the injected faults of one simulated disk. */

import type { SeededRandom } from '../../seeded-random.ts';
import type { SimProcess } from '../time/sim-process.ts';
import { type DiskFault, type DiskFaults, type DiskOperation, systemError } from './disk-faults.ts';

/** Operations that wait for the device rather than the page cache. */
const DURABLE_OPERATIONS: ReadonlySet<DiskOperation['type']> = new Set(['commit', 'sync', 'sync-directory']);
const WRITE_OPERATIONS: ReadonlySet<DiskOperation['type']> = new Set(['commit', 'write', 'truncate', 'rename']);

/** A kind of disk operation to fail. `write` and `sync` both include database commits. */
export type FailingOperation = 'write' | 'sync' | 'read';

export interface PlannedFailure {
  readonly operation: FailingOperation;
  /** Number of such operations that succeed before the failure. */
  readonly after: number;
}

export class DiskConditions implements DiskFaults {
  readonly #random: SeededRandom;
  readonly #syncMaxMs: number;
  #process: SimProcess | null = null;
  #extraMs = 0;
  #isFull = false;
  #isLow = false;
  #failure: { readonly operation: FailingOperation; left: number } | null = null;
  #failures = 0;

  constructor(random: SeededRandom, syncMaxMs: number) {
    this.#random = random;
    this.#syncMaxMs = syncMaxMs;
  }

  /** Number of operations that have failed in the current process. */
  get failures(): number {
    return this.#failures;
  }

  /** Hands the disk to a new process. */
  attach(process: SimProcess): void {
    this.#process = process;
    this.#failures = 0;
  }

  /** Adds latency to every operation that waits for the device. */
  slowDown(extraMs: number): void {
    this.#extraMs = extraMs;
  }

  setFull(isFull: boolean): void {
    this.#isFull = isFull;
  }

  /** Reports no free space, although writes still succeed. */
  setLow(isLow: boolean): void {
    this.#isLow = isLow;
  }

  get freeBytes(): number {
    return this.#isFull || this.#isLow ? 0 : Number.POSITIVE_INFINITY;
  }

  failOnce({ operation, after }: PlannedFailure): void {
    this.#failure = { operation, left: after };
  }

  heal(): void {
    this.#extraMs = 0;
    this.#isFull = false;
    this.#isLow = false;
    this.#failure = null;
  }

  before(operation: DiskOperation): DiskFault | null | Promise<DiskFault | null> {
    const process = this.#process;
    const isAlive = process?.portCall() ?? false;
    if (process === null || !isAlive) {
      return new Promise(() => undefined);
    }
    const fault = this.#fault(operation);
    if (fault !== null) {
      this.#failures += 1;
    }
    const delayMs = this.#delayMs(operation);
    if (delayMs === 0) {
      return fault;
    }
    return new Promise((resolve) => process.ioAfter(delayMs, () => resolve(fault)));
  }

  #delayMs({ type }: DiskOperation): number {
    if (!DURABLE_OPERATIONS.has(type)) {
      return 0;
    }
    return this.#extraMs + this.#random.between(0, this.#syncMaxMs);
  }

  #fault(operation: DiskOperation): DiskFault | null {
    if (this.#isFull && WRITE_OPERATIONS.has(operation.type)) {
      return { error: systemError('ENOSPC', operation), doneBytes: 0 };
    }
    const failure = this.#failure;
    if (failure === null || !isAffected(failure.operation, operation)) {
      return null;
    }
    failure.left -= 1;
    if (failure.left >= 0) {
      return null;
    }
    this.#failure = null;
    return { error: systemError('EIO', operation), doneBytes: this.#random.below(operation.bytes + 1) };
  }
}

function isAffected(failing: FailingOperation, { type }: DiskOperation): boolean {
  switch (failing) {
    case 'write':
      return WRITE_OPERATIONS.has(type);
    case 'sync':
      return DURABLE_OPERATIONS.has(type);
    case 'read':
      return type === 'read';
  }
}
