/** Implements the fault injection methods of a fixture for a simulated disk. */

import type { Fixture, FixtureFault } from '../../src/conformance/fixture.ts';
import {
  type DiskFault,
  type DiskFaults,
  type DiskOperation,
  systemError,
} from '../../src/simulated/disk/disk-faults.ts';

type OperationType = DiskOperation['type'];

/** The operations that each fault affects. For a database, a commit counts as both a write and a sync. */
const TARGETS: Readonly<Record<FixtureFault, readonly OperationType[]>> = {
  write: ['write', 'commit'],
  sync: ['sync', 'sync-directory', 'commit'],
  full: ['write', 'commit', 'make-directory'],
};

/**
 * The operations that `freezeAfter` does not count. They do not change the disk, so a crash at one of them is
 * equivalent to a crash before the next write.
 */
const READS: readonly OperationType[] = ['list', 'read'];

/**
 * The faults of one fixture. Pass the switch to every disk created for the fixture, and delegate the fixture's fault
 * methods to it. The fixture's `crash` must first detach the operations in flight from the disk, and then call `thaw`.
 */
export class FaultSwitch
  implements DiskFaults, Required<Pick<Fixture<unknown>, 'failNext' | 'clearFaults' | 'freezeAfter'>>
{
  #fault: FixtureFault | null = null;
  /** Operations left until the disk freezes, or `null` if no freeze is scheduled. */
  #operationsLeft: number | null = null;
  #onFrozen: () => void = () => {};

  failNext(fault: FixtureFault): void {
    this.#fault = fault;
  }

  clearFaults(): void {
    this.#fault = null;
  }

  freezeAfter(operations: number): Promise<void> {
    this.#operationsLeft = operations;
    return new Promise((resolve) => {
      this.#onFrozen = resolve;
    });
  }

  /** Lets new operations proceed. Operations that are already frozen never complete. */
  thaw(): void {
    this.#operationsLeft = null;
  }

  before(operation: DiskOperation): DiskFault | null | Promise<DiskFault | null> {
    if (this.#operationsLeft !== null && !READS.includes(operation.type)) {
      if (this.#operationsLeft === 0) {
        this.#onFrozen();
        return new Promise(() => {});
      }
      this.#operationsLeft -= 1;
    }
    return this.#faultOf(operation);
  }

  #faultOf(operation: DiskOperation): DiskFault | null {
    const fault = this.#fault;
    if (fault === null || !TARGETS[fault].includes(operation.type)) {
      return null;
    }
    if (fault !== 'full') {
      this.#fault = null;
    }
    const doneBytes = operation.type === 'write' ? Math.floor(operation.bytes / 2) : 0;
    return { error: systemError(fault === 'full' ? 'ENOSPC' : 'EIO', operation), doneBytes };
  }
}
