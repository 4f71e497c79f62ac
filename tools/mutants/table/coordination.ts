/** Bugs in the leases of the coordination package. */
import type { TestMutant } from '../mutant.ts';

export const COORDINATION_MUTANTS: readonly TestMutant[] = [
  {
    name: 'lease-ttl-not-restarted',
    bug: 'A new leader does not restart the TTLs, and revokes leases that its predecessor renewed.',
    origin: 'etcd refreshes all leases when a member becomes the leader',
    patches: [
      {
        file: 'packages/coordination/src/lease/lease-clock.ts',
        search: 'Math.max(startedAtMs, this.#leaderSinceMs) + ttlMs',
        replace: 'startedAtMs + ttlMs',
      },
    ],
    test: 'packages/coordination/test/lease/leases.test.ts',
  },
  {
    name: 'lease-renewed-while-revoked',
    bug: 'A leader confirms the renewal of a lease whose revocation it has already proposed.',
    origin: 'the hazard of renewals that bypass the log',
    patches: [
      {
        file: 'packages/coordination/src/lease/lease-clock.ts',
        search: 'tracked === undefined || tracked.revokingTerm === term',
        replace: 'tracked === undefined',
      },
    ],
    test: 'packages/coordination/test/lease/leases.test.ts',
  },
  {
    name: 'lease-counted-from-response',
    bug: 'A holder counts the TTL from the response to a renewal, and keeps a lock that has expired.',
    origin: 'Burrows, OSDI 2006, §2.8: a client must allow for the time that the reply was in flight',
    patches: [
      {
        file: 'packages/coordination/src/lease/lease.ts',
        search: '(isRenewed) {\n      this.#extend(requestedAtMs);',
        replace: '(isRenewed) {\n      this.#extend(this.#deps.clock.nowMs());',
      },
    ],
    test: 'packages/coordination/test/lease/leases.test.ts',
  },
];
