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
  {
    name: 'lmdb-sum-skips-running-write',
    bug: 'The checksum subtracts the row on disk, although a running write replaces it.',
    origin: 'the hazard of any write-back buffer',
    patches: [
      {
        file: 'packages/lmdb/src/state-store.ts',
        search: 'sumOfRow(key, this.#getBelowPending(key))',
        replace: 'sumOfRow(key, this.environment.get(key))',
      },
    ],
    test: 'packages/lmdb/test/state/row-sums.test.ts',
  },
  {
    name: 'lmdb-scrub-misses-last-row',
    bug: 'A change to the last row that the scrub has read is left out of its sum.',
    origin: 'the hazard of an inclusive bound',
    patches: [
      {
        file: 'packages/lmdb/src/row-sums.ts',
        search: 'if (key <= scrubbedKey) {',
        replace: 'if (key < scrubbedKey) {',
      },
    ],
    test: 'packages/lmdb/test/state/row-sums.test.ts',
  },
  {
    name: 'lmdb-outdated-sum-trusted',
    bug: 'A sum is used although an earlier release has changed rows since it was stored.',
    origin: 'the hazard of a rollback of the library',
    patches: [
      {
        file: 'packages/lmdb/src/state-environment.ts',
        search: 'record?.[0] === this.applied(view).lastApplied.index',
        replace: 'record !== undefined',
      },
    ],
    test: 'packages/lmdb/test/state/row-sums.test.ts',
  },
  {
    name: 'lmdb-snapshot-lacks-rows',
    bug: 'A state that has lost rows is copied to other nodes and to backups.',
    origin: 'the hazard of a checksum that is no longer computed from the rows',
    patches: [
      {
        file: 'packages/lmdb/src/state-snapshot.ts',
        search: 'checkTotal(sum, this.#environment.sums(this.#checkOpen()).total,',
        replace: 'checkTotal(sum, sum,',
      },
    ],
    test: 'packages/lmdb/test/state/row-sums.test.ts',
  },
  {
    name: 'lmdb-purge-without-flush',
    bug: 'The log is purged although the state has not written the entries.',
    origin: 'the hazard of any write-back buffer',
    patches: [{ file: 'packages/lmdb/src/lmdb-state-machine.ts', search: 'await this.flush();', replace: '' }],
    test: 'packages/lmdb/test/state/state-node.test.ts',
  },
];
