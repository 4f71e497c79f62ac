/** Bugs in the writer of replicated SQLite. The simulator must catch most of them. */
import assert from 'node:assert/strict';
import type { AnyMutant, Mutant } from '../mutant.ts';
import { SQLITE_MUTANTS } from './sqlite.ts';

const REPLICA = 'packages/sqlite/src/replica/replica.ts';

const options = { workload: 'sqlite' } as const;

/** Gives the simulator a mutant of shared entries that a test also catches. */
function simulated(name: string, outcomes: NonNullable<Mutant['outcomes']> = ['safety']): Mutant {
  const { bug, origin, patches } = SQLITE_MUTANTS.find((mutant) => mutant.name === name) ?? assert.fail(name);
  return { name: `${name}-simulated`, bug, origin, patches, options, outcomes };
}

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
    name: 'sqlite-lease-restarts-turn',
    bug: 'Each lease restarts the turn of a crashed holder of the token, so a restarted node never writes again.',
    origin: 'release 0.2.0; found by the simulator',
    patches: [
      {
        file: 'packages/sqlite/src/replica/write-token.ts',
        search: 'this.#usedMsOf.set(first, this.#clock.nowMs() - this.#sinceMs);',
        replace: '',
      },
    ],
    test: 'packages/sqlite/test/replica/write-token.test.ts',
  },
  {
    name: 'sqlite-handover-by-lost-batch',
    bug: 'A batch that has lost still hands the lease over, and so takes it from the node that has won.',
    origin: 'docs/internals/sqlite.md: only an accepted batch hands the lease over',
    patches: [
      {
        file: 'packages/sqlite/src/replica/write-token.ts',
        search: "} else if (outcome === 'accepted') {",
        replace: '} else {',
      },
    ],
    test: 'packages/sqlite/test/replica/lease-handover.test.ts',
  },
  {
    name: 'sqlite-report-ends-renewed-lease',
    bug: 'A false report of an ended process fails a long transaction.',
    origin: 'docs/internals/sqlite.md: the rules for reports',
    patches: [
      {
        file: 'packages/sqlite/src/replica/write-token.ts',
        search: 'name !== this.#renewedBy',
        replace: '(name !== this.#renewedBy || true)',
      },
    ],
    test: 'packages/sqlite/test/replica/gone-writer.test.ts',
  },
  {
    name: 'sqlite-writer-id-repeats',
    bug: 'A process takes the entries of its predecessor for its own.',
    origin: 'docs/internals/sqlite.md: the rules for reports',
    patches: [
      {
        file: 'packages/sqlite/src/replica/writer-id.ts',
        search: ' + start;',
        replace: ' + (start === ANY_START ? start : "11111111");',
      },
    ],
    test: 'packages/sqlite/test/replica/gone-writer.test.ts',
  },
  simulated('sqlite-shared-failure-fails-others', ['crash']),
  simulated('sqlite-shared-rollback-does-not-wait'),
  simulated('sqlite-shared-reader-sees-pending'),
  simulated('sqlite-shared-commit-is-requeued'),
  simulated('sqlite-shared-recovery-undoes-one-commit', ['crash']),
];
