/** Bugs in the LMDB state machine. */
import type { TestMutant } from '../mutant.ts';

export const LMDB_MUTANTS: readonly TestMutant[] = [
  {
    name: 'lmdb-read-skips-running-write',
    bug: 'A read misses the changes that are being written to disk.',
    origin: 'the hazard of any write-back buffer',
    patches: [
      {
        file: 'packages/lmdb/src/state-store.ts',
        search: 'change === undefined ? this.environment.get(key) : change',
        replace: 'this.environment.get(key)',
      },
    ],
    test: 'packages/lmdb/test/state/state-transaction.test.ts',
  },
  {
    name: 'lmdb-removal-not-visible',
    bug: 'A buffered removal is treated as no change, so a read returns the removed row.',
    origin: 'the hazard of confusing a tombstone with a missing entry',
    patches: [
      {
        file: 'packages/lmdb/src/state-store.ts',
        search: 'change === undefined ? this.#getBelowPending(key) : change',
        replace: 'change ?? this.#getBelowPending(key)',
      },
    ],
    test: 'packages/lmdb/test/state/state-transaction.test.ts',
  },
  {
    name: 'lmdb-put-in-removed-range',
    bug: 'A range read skips a row that was put into a range which is cached as empty.',
    origin: 'the hazard of a cache that is not invalidated',
    patches: [{ file: 'packages/lmdb/src/state-store.ts', search: 'this.#removed.onPut(key);', replace: '' }],
    test: 'packages/lmdb/test/state/state-batching.test.ts',
  },
];
