/** Tracks which processes believe that they hold locks and leases, and checks that against the store. */

import assert from 'node:assert/strict';
import { prefixRange } from '../../../packages/coordination/src/client/items.ts';
import { contenderPrefix, type HeldLock } from '../../../packages/coordination/src/client/lock.ts';
import type { Lease } from '../../../packages/coordination/src/lease/lease.ts';
import type { ReferenceStore } from '../../../packages/coordination/test/support/reference-store.ts';
import type { SimProcess } from '../../../packages/testing/src/simulated/time/sim-process.ts';
import { Tally } from '../tally.ts';

/** The contended lock, and the key that only its holder may write. */
export const LOCK = 'lock';
export const GUARDED = 'guarded';

export const SEMAPHORE = 'semaphore';
export const PERMITS = 2;
/** The value of a contender for the semaphore that does not wait. */
export const NO_WAIT = 'no wait';

interface Holding<Held> {
  readonly process: SimProcess;
  readonly held: Held;
}

const SITUATIONS = [
  'lock acquired after the crash of its holder',
  'last permit of the semaphore acquired',
  'lease of a crashed process expired',
] as const;

export class Holders {
  readonly situations: Tally<(typeof SITUATIONS)[number]> = new Tally(SITUATIONS);
  #lock: Holding<HeldLock> | null = null;
  #leases: readonly Holding<Lease>[] = [];
  #permits: readonly Holding<HeldLock>[] = [];
  /** The locks and leases that were held when their process crashed. */
  readonly #orphans = new WeakSet<HeldLock | Lease>();
  /** The number of requests after which the semaphore had no room, and whether it has none now. */
  readonly #full = { count: 0, isNow: false };
  /** The number of ended leases, and of acquisitions. */
  readonly counts = { leases: 0, locks: 0 };

  /** Asserts that the previous holder's signal has aborted and that its token is smaller. */
  lockAcquired(process: SimProcess, held: HeldLock): void {
    const before = this.#lock;
    if (before !== null) {
      assert.ok(held.token > before.held.token, `token ${held.token} came after ${before.held.token}`);
      assert.ok(!before.process.isAlive || before.held.signal.aborted, 'two processes hold the lock');
      this.situations.count('lock acquired after the crash of its holder', this.#orphans.has(before.held));
    }
    this.#lock = { process, held };
    this.counts.locks += 1;
  }

  /** Asserts that at most `PERMITS` processes hold the semaphore, and that they are its oldest contenders. */
  permitAcquired(process: SimProcess, held: HeldLock, store: ReferenceStore): void {
    const others = this.#permits.filter((other) => other.process.isAlive && !other.held.signal.aborted);
    const older = store.find(prefixRange(contenderPrefix(SEMAPHORE))).filter((key) => key.createRevision < held.token);
    assert.ok(others.length < PERMITS, `${others.length + 1} processes hold the semaphore`);
    assert.ok(older.length < PERMITS, `token ${held.token} has overtaken an older contender`);
    this.#permits = [...others, { process, held }];
    this.situations.count('last permit of the semaphore acquired', this.#permits.length === PERMITS);
  }

  leaseGranted(process: SimProcess, held: Lease): void {
    this.#leases = [...this.#leases, { process, held }];
  }

  /** Must be called just before a process crashes. */
  beforeCrash(crashing: SimProcess): void {
    for (const holding of [this.#lock, ...this.#leases]) {
      if (holding?.process === crashing && !holding.held.signal.aborted) {
        this.#orphans.add(holding.held);
      }
    }
  }

  /** Must be called after each applied request. */
  check(store: ReferenceStore): void {
    this.#checkLeases(store);
    this.#checkGuarded(store);
    this.#checkContenders(store);
  }

  /** Call it when a caller begins to ask for a permit. The result asserts that a refusal of that call had a reason. */
  beforeRefusal(): () => void {
    const { count, isNow } = this.#full;
    return () => assert.ok(isNow || this.#full.count > count, 'a permit was refused while the semaphore had room');
  }

  /** Asserts that a caller that does not wait is in the queue only as a holder. */
  #checkContenders(store: ReferenceStore): void {
    const contenders = store
      .find(prefixRange(contenderPrefix(SEMAPHORE)))
      .toSorted((a, b) => a.createRevision - b.createRevision);
    const isQueued = contenders.slice(PERMITS).some(({ value }) => `${Buffer.from(value)}` === NO_WAIT);
    assert.ok(!isQueued, 'a caller that does not wait is queued behind the holders');
    this.#full.isNow = contenders.length >= PERMITS;
    this.#full.count += Number(this.#full.isNow);
  }

  /** Asserts that no lease has ended before its holder's signal aborted. */
  #checkLeases(store: ReferenceStore): void {
    const ended = this.#leases.filter(({ held }) => !store.hasLease(held.id));
    for (const { process, held } of ended) {
      assert.ok(!process.isAlive || held.signal.aborted, `lease ${held.id} expired early`);
      this.situations.count('lease of a crashed process expired', this.#orphans.has(held));
    }
    this.#leases = this.#leases.filter((each) => !ended.includes(each));
    this.counts.leases += ended.length;
  }

  /** Asserts that the guarded key was written by the actual holder of the lock. */
  #checkGuarded(store: ReferenceStore): void {
    const [written] = store.find({ key: Buffer.from(GUARDED) });
    if (written?.modRevision !== store.revision) {
      return;
    }
    const contenders = store.find(prefixRange(contenderPrefix(LOCK)));
    const token = Math.min(...contenders.map(({ createRevision }) => createRevision));
    assert.equal(`${Buffer.from(written.value)}`, `${token}`, 'the guarded key was written without the lock');
  }
}
