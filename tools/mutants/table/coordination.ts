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
        search: 'Math.max(tracked.startedAtMs, this.#leaderSinceMs) + (leftMs ?? tracked.ttlMs)',
        replace: 'tracked.startedAtMs + tracked.ttlMs',
      },
    ],
    test: 'packages/coordination/test/lease/leases.test.ts',
  },
];
