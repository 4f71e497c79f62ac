/**
 * Bugs that let a new release rewrite history or split the replicas unnoticed, or that raise an alarm without a cause.
 */
import type { Mutant } from '../mutant.ts';

const options = { workload: 'deploy', durationMs: 1 } as const;

export const DEPLOYMENT_MUTANTS: readonly Mutant[] = [
  {
    name: 'no-snapshot-at-shutdown',
    bug: 'A graceful shutdown builds no snapshot, so the next release replays what the previous one has applied.',
    origin: 'event sourcing: a replay with changed code rewrites the past',
    patches: [{ file: 'packages/consensus/src/node/handover.ts', search: 'await saveState(runtime);', replace: '' }],
    options,
    pinned: [2],
  },
  {
    name: 'replay-not-compared',
    bug: 'A replay that does not reproduce the saved checksum is accepted.',
    origin: "Temporal's non-determinism errors",
    patches: [
      {
        file: 'packages/consensus/src/engine/recovery/replay-check.ts',
        search: 'own.value !== expected.value',
        replace: "own.value === ''",
      },
    ],
    options,
    pinned: [2],
  },
  {
    name: 'no-checksum-when-idle',
    bug: 'A node computes no checksum once the writes have paused, so a difference in the last writes goes unnoticed.',
    origin: 'the hazard of any check that only writes trigger',
    patches: [
      {
        file: 'packages/consensus/src/engine/apply/checksum-scheduler.ts',
        search: 'this.#paidMs) && isAtRest',
        replace: 'Number.POSITIVE_INFINITY) && isAtRest',
      },
    ],
    options,
    pinned: [2],
  },
  {
    name: 'checksum-depends-on-identity',
    bug: 'An object that occurs twice in the state is hashed as a reference, so equal states differ after a restart.',
    origin: 'a checksum of the bytes of a snapshot, which preserve shared objects',
    patches: [
      {
        file: 'packages/consensus/src/adapters/storage/memory/value-hash.ts',
        search: 'known.depth === -1 ? known.hash :',
        replace: 'known.depth === -1 ? SEED.cycle :',
      },
      {
        file: 'packages/consensus/src/adapters/storage/memory/value-hash.ts',
        search: 'const FLAT_MEMBERS_MAX = 16;',
        replace: 'const FLAT_MEMBERS_MAX = 0;',
      },
    ],
    options,
    pinned: [1],
  },
];
