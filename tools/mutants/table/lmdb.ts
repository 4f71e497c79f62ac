/** Bugs in the LMDB state machine. */
import type { TestMutant } from '../mutant.ts';

export const LMDB_MUTANTS: readonly TestMutant[] = [
  {
    name: 'lmdb-removal-not-visible',
    bug: 'A buffered removal is treated as no change, so a read returns the removed row.',
    origin: 'the hazard of confusing a tombstone with a missing entry',
    patches: [
      {
        file: 'packages/lmdb/src/store/buffered-rows.ts',
        search: 'return pending.valueAt(slot);',
        replace: 'return pending.valueAt(slot) ?? this.#getStored(key, mayChange);',
      },
    ],
    test: 'packages/lmdb/test/state/state-transaction.test.ts',
  },
];
