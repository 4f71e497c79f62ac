/** Bugs in the writer of replicated SQLite. The simulator must catch most of them. */
import type { AnyMutant } from '../mutant.ts';

const REPLICA = 'packages/sqlite/src/replica/replica.ts';
const SHARED_ENTRY_RULES = 'the rules of shared entries in docs/internals/sqlite.md';

const options = { workload: 'sqlite' } as const;

export const SQLITE_WRITER_MUTANTS: readonly AnyMutant[] = [
  {
    name: 'sqlite-own-clock',
    bug: "`'now'` in SQL is the time of the node that runs the statement, even if its clock is wrong.",
    origin: 'release 0.9.0, where one wrong clock gave a lock in a table to two holders',
    patches: [
      {
        file: 'packages/sqlite/src/sql/sql-clock.ts',
        search: "reading === null || reading === 'none'",
        replace: "reading === null || reading === 'none' || this.#toleranceMs >= 0",
      },
    ],
    options,
  },
  {
    name: 'sqlite-write-before-time',
    bug: "A node writes before it has learned the cluster's time.",
    origin: 'a node that starts with a wrong clock',
    patches: [
      {
        file: 'packages/sqlite/src/replica/transaction-queue.ts',
        search: 'startsTransactions && this.#lacksTime',
        replace: 'false',
      },
    ],
    test: 'packages/sqlite/test/cluster-time.slow.test.ts',
  },
  {
    name: 'sqlite-error-from-stale-state',
    bug: 'An error that rolls back the whole SQLite transaction is reported without a log entry.',
    origin: 'release 0.2.0, where valid inserts on followers failed a deferred foreign key',
    patches: [{ file: REPLICA, search: 'runs.length === 1 && !ConsensusError.is(error)', replace: 'false' }],
    options,
  },
  {
    name: 'sqlite-error-from-other-caller',
    bug: 'SQLITE_FULL fails all transactions that ran together, although one of them has caused it.',
    origin: 'release 0.2.0, with an exhausted AUTOINCREMENT',
    patches: [
      {
        file: 'packages/sqlite/src/replica/transaction-queue.ts',
        search: 'error.nodes.length > 0;',
        replace: 'error.nodes.length > 0 || Object(error).errcode === 13;',
      },
    ],
    options,
  },
  {
    name: 'sqlite-busy-without-change',
    bug: "Another node's empty batch counts as a change, so a deferred transaction gets SQLITE_BUSY for nothing.",
    origin: 'release 0.2.0, where GORM committed 3 of 200 transactions',
    patches: [{ file: REPLICA, search: 'this.#changedPages.length > 1', replace: 'this.#changedPages.length > 0' }],
    options,
  },
  {
    name: 'sqlite-busy-misses-change',
    bug: "Another node's write does not count as a change, so a deferred transaction commits on an outdated read.",
    origin: 'SQLite: SQLITE_BUSY_SNAPSHOT',
    patches: [{ file: REPLICA, search: 'this.#changedPages.length > 1', replace: 'this.#changedPages.length < 0' }],
    options,
  },
  {
    name: 'sqlite-shared-failure-fails-others',
    bug: 'A transaction that fails also fails the commits below it, as it would in a common SQLite transaction.',
    origin: SHARED_ENTRY_RULES,
    patches: [
      {
        file: 'packages/sqlite/src/replica/transaction-queue.ts',
        search: 'rollBack: () => replica.rollBack()',
        replace: 'rollBack: () => [replica.rollBack(), this.#entry?.lose(leaseLostError())]',
      },
    ],
    options,
    outcomes: ['crash'],
  },
  {
    name: 'sqlite-shared-rollback-does-not-wait',
    bug: "The application's error is reported although it rests on a write that is lost.",
    origin: SHARED_ENTRY_RULES,
    patches: [
      {
        file: 'packages/sqlite/src/database/async-transaction.ts',
        search: 'if (!this.#open.hasDurableBase)',
        replace: 'if (false)',
      },
    ],
    options,
  },
  {
    name: 'sqlite-shared-reader-sees-pending',
    bug: 'A read-only transaction begins on top of a batch that is still growing.',
    origin: SHARED_ENTRY_RULES,
    patches: [
      {
        file: 'packages/sqlite/src/replica/transaction-queue.ts',
        search: 'if (!this.canRemovePendingBatch)',
        replace: 'if (false)',
      },
      {
        file: 'packages/sqlite/src/replica/state-machine/sqlite-state-machine.ts',
        search: '      this.#database.replica?.stash();\n      const dataVersion',
        replace: '      const dataVersion',
      },
      {
        file: 'packages/sqlite/src/file/replica-file.ts',
        search: 'Reader {\n    this.assertUsable();\n    if (this.#pending !== null) {',
        replace: 'Reader {\n    this.assertUsable();\n    if (false) {',
      },
    ],
    options,
  },
  {
    name: 'sqlite-shared-commit-is-requeued',
    bug: 'The commit of an open transaction is retried after its entry is lost, and succeeds without its writes.',
    origin: SHARED_ENTRY_RULES,
    patches: [
      {
        file: 'packages/sqlite/src/replica/pending-entry.ts',
        search: 'waiting.end({ error });',
        replace: '',
      },
    ],
    options,
  },
  {
    name: 'sqlite-shared-recovery-undoes-one-commit',
    bug: 'Recovery undoes only the last commit of a batch.',
    origin: SHARED_ENTRY_RULES,
    patches: [
      {
        file: 'packages/sqlite/src/replica/replica.ts',
        search: 'file.resume(newest.previousId + newest.previousChecksum)',
        replace: 'file.resume()',
      },
    ],
    options,
    outcomes: ['crash'],
  },
];
