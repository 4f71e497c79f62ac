/** Who holds locks and leases, as far as the holders believe it. */
import assert from 'node:assert/strict';
import type { SimProcess } from '../../../testing/src/simulated/time/sim-process.ts';
import { prefixRange } from '../../src/client/items.ts';
import { contenderPrefix, type HeldLock } from '../../src/client/lock.ts';
import type { Lease } from '../../src/lease/lease.ts';
import type { SlowStore } from '../support/slow-store.ts';

/** The lock that all want, and the key that only its holder may write. */
export const LOCK = 'lock';
export const GUARDED = 'guarded';

interface Holding<Held> {
  readonly process: SimProcess;
  readonly held: Held;
}

export class Holders {
  #lock: Holding<HeldLock> | null = null;
  #leases: readonly Holding<Lease>[] = [];
  /** So many leases ended, and so often the lock was taken. */
  readonly counts = { leases: 0, locks: 0 };

  /** Whoever had it before must know by now, if it asks; and its token must be smaller. */
  lockTaken(process: SimProcess, held: HeldLock): void {
    const before = this.#lock;
    if (before !== null) {
      assert.ok(held.token > before.held.token, `token ${held.token} came after ${before.held.token}`);
      assert.ok(!before.process.isAlive || before.held.signal.aborted, 'two hold the lock');
    }
    this.#lock = { process, held };
    this.counts.locks += 1;
  }

  leaseGranted(process: SimProcess, held: Lease): void {
    this.#leases = [...this.#leases, { process, held }];
  }

  /** To be called after each request that was applied. */
  check(store: SlowStore): void {
    this.#checkLeases(store);
    this.#checkGuarded(store);
  }

  /** None has ended before its holder knows, if it asks. */
  #checkLeases(store: SlowStore): void {
    const ended = this.#leases.filter(({ held }) => !store.hasLease(held.id));
    for (const { process, held } of ended) {
      assert.ok(!process.isAlive || held.signal.aborted, `lease ${held.id} ended before its time`);
    }
    this.#leases = this.#leases.filter((each) => !ended.includes(each));
    this.counts.leases += ended.length;
  }

  /** What is written with the lock is written by whoever has it, whatever others believe. */
  #checkGuarded(store: SlowStore): void {
    const [written] = store.find({ key: Buffer.from(GUARDED) });
    if (written?.modRevision !== store.revision) {
      return;
    }
    const contenders = store.find(prefixRange(contenderPrefix(LOCK)));
    const token = Math.min(...contenders.map(({ createRevision }) => createRevision));
    assert.equal(`${Buffer.from(written.value)}`, `${token}`, 'somebody wrote without the lock');
  }
}
