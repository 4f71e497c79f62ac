/** Bugs in replicated SQLite. */
import type { TestMutant } from '../mutant.ts';

export const SQLITE_MUTANTS: readonly TestMutant[] = [
  {
    name: 'sqlite-persist-without-flush',
    bug: 'The log may be compacted while applied batches are only in memory.',
    origin: 'thesis §5.2: the state must be on disk before its entries are discarded',
    patches: [
      {
        file: 'packages/sqlite/src/state-machine/sqlite-state-machine.ts',
        search: 'this.#flush.now();\n    this.#openFile().sync();',
        replace: 'this.#openFile().sync();',
      },
    ],
    test: 'packages/sqlite/test/state-machine/deferred-flush.test.ts',
  },
  {
    name: 'sqlite-snapshot-without-flush',
    bug: 'A snapshot lacks the buffered batches that its applied index covers.',
    origin: '§7 on the last included index',
    patches: [
      {
        file: 'packages/sqlite/src/state-machine/sqlite-state-machine.ts',
        search: 'this.#flush.now();\n    const fileSnapshot',
        replace: 'const fileSnapshot',
      },
    ],
    test: 'packages/sqlite/test/state-machine/deferred-flush.test.ts',
  },
  {
    name: 'sqlite-batch-id-not-unique',
    bug: 'A batch ID is a counter, so competing batches at the same position have the same ID.',
    origin: '§5.3: a position alone does not identify an entry',
    patches: [
      {
        file: 'packages/sqlite/src/replica/position.ts',
        search: 'lower(hex(randomblob(16)))',
        replace: "printf('%032d', 1 + ifnull((SELECT batch_id FROM zlayer_position), 0))",
      },
    ],
    test: 'packages/sqlite/test/replica/replica.test.ts',
  },
];
