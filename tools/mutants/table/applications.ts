/** Bugs that make a timer, an effect or a migration run twice, early or never. */
import type { AnyMutant } from '../mutant.ts';

const EXECUTOR = 'packages/consensus/src/app/executor.ts';
const TRANSACTION = 'packages/consensus/src/journal/transaction.ts';
const OVERFLOW_CHECK = 'packages/consensus/src/cluster/overflow-check.ts';
const JOURNAL_TESTS = 'packages/consensus/test/journal';
const LOG_TIME = 'packages/consensus/src/core/role/log-time.ts';

const IGNORES_SPLIT = { file: LOG_TIME, search: 'CLOCK_SPLIT_MS = 60_000', replace: 'CLOCK_SPLIT_MS = Infinity' };

const options = { workload: 'app', durationMs: 6000 } as const;

export const APPLICATION_MUTANTS: readonly AnyMutant[] = [
  {
    name: 'rollback-reorders-keys',
    bug: 'The rollback of a deletion puts the key last.',
    origin: 'the obvious way to undo a deletion from a Map',
    patches: [{ file: TRANSACTION, search: 'this.#orders.restore(container, order);', replace: '' }],
    options,
  },
  {
    name: 'group-without-rollback',
    bug: 'A command that fails in a group keeps all changes but its last.',
    origin: 'formerly in this library, for all changes',
    patches: [{ file: TRANSACTION, search: 'change = change.previous', replace: 'change = null' }],
    options: { workload: 'groups' },
  },
  {
    name: 'snapshot-sees-later-command',
    bug: 'A command changes an object without a copy for the open snapshot, which then includes the change.',
    origin: 'the hazard of encoding the live state',
    patches: [{ file: TRANSACTION, search: 'beforeChange(original);', replace: 'void original;' }],
    test: `${JOURNAL_TESTS}/random-snapshots.slow.test.ts`,
  },
  {
    name: 'snapshot-misses-moved-row',
    bug: 'A command takes a row out of a large Map. One with `rollsBack: false` changes it there, unseen by the open snapshot.',
    origin: 'the hazard of copying only what the journal changes',
    patches: [{ file: TRANSACTION, search: 'onMoved(tracked.original);', replace: '' }],
    test: `${JOURNAL_TESTS}/random-snapshots.slow.test.ts`,
  },
  {
    name: 'overflow-by-majority-alone',
    bug: 'A majority that overflows the stack discards a command, although the crashed leader has completed and acknowledged it.',
    origin: 'the obvious way to agree on an overflow',
    patches: [
      { file: OVERFLOW_CHECK, search: 'nodes.keys().filter(mayHaveResponded)', replace: 'nodes.keys().take(0)' },
    ],
    options: { workload: 'app', durationMs: 500, nodes: 3 },
  },
  {
    name: 'overflow-after-restart-counts',
    bug: 'A restarted node trusts its own stack overflow, although its previous process has completed the command.',
    origin: 'the hazard of a result that depends on the process',
    patches: [
      { file: OVERFLOW_CHECK, search: "mayHaveCompleted ? 'unknown'", replace: "mayHaveCompleted ? 'unconfirmed'" },
    ],
    options: { workload: 'app', durationMs: 500, nodes: 1 },
  },
  {
    name: 'replaced-timer-fires',
    bug: 'A request to fire a timer is applied without a check, although the timer was replaced after the leader read it.',
    origin: 'the race between reading a schedule and writing to the log',
    patches: [
      { file: EXECUTOR, search: 'timer === undefined || timer.id !== id', replace: 'timer === undefined' },
      { file: EXECUTOR, search: 'context.timeMs < timer.dueMs', replace: 'timer.dueMs < 0' },
    ],
    options,
  },
  {
    name: 'failed-command-is-dropped',
    bug: 'The command of a timer or a result that throws leaves no dead letter.',
    origin: 'formerly in this library',
    patches: [
      {
        file: EXECUTOR,
        search: 'keepLetter(transaction, call, failure, retried);',
        replace: 'void [failure, retried];',
      },
    ],
    options,
    outcomes: ['liveness'],
  },
  {
    name: 'retried-letter-stays',
    bug: 'A dead letter stays after its command has succeeded, so a second retry runs it again.',
    origin: 'the hazard of two operators',
    patches: [{ file: EXECUTOR, search: '    removeLetter(transaction, key);\n', replace: '' }],
    options,
  },
  {
    name: 'slow-clock-beats-cluster-clock',
    bug: 'A leader that knows two clocks follows the earlier one, although its cluster clock agrees with the later one.',
    origin: 'formerly in this library',
    patches: [{ file: LOG_TIME, search: 'medianOf(clocks, previousMs)', replace: 'medianOf(clocks, null)' }],
    options: { workload: 'app', nodes: 3 },
  },
  {
    name: 'restart-ignores-split-clocks',
    bug: 'After a restart, a leader that knows two clocks dates requests by the earlier one, however far apart they are.',
    origin: 'formerly in this library',
    patches: [IGNORES_SPLIT],
    options: { ...options, nodes: 3 },
  },
  {
    name: 'wake-ignores-split-clocks',
    bug: 'A group that wakes dates requests by the earlier of the first two clocks, however far apart they are.',
    origin: 'formerly in this library',
    patches: [IGNORES_SPLIT],
    options: { workload: 'groups' },
  },
  {
    name: 'timers-not-indexed-after-restore',
    bug: 'The time order of the timers is not rebuilt from a snapshot, so they never fire.',
    origin: 'the hazard of any index that is derived from the state',
    patches: [
      {
        file: 'packages/consensus/src/app/memory-store.ts',
        search: 'await tables.buildIndexes(new Slices(clock, timers));',
        replace: '',
      },
    ],
    options,
    outcomes: ['liveness'],
  },
  {
    name: 'effects-start-before-catch-up',
    bug: 'A new leader starts effects before it has applied the completions that its predecessor committed.',
    origin: '§8: a new leader does not know which entries are committed',
    patches: [
      {
        file: 'packages/consensus/src/cluster/leader-work.ts',
        search: 'group.applyQueue.applied.term === core.term',
        replace: 'true',
      },
      // Recording an attempt also shows that an inherited effect has completed.
      {
        file: 'packages/consensus/src/app/effect-runner.ts',
        search: 'row.id <= (this.#inheritedUpTo ?? 0)',
        replace: 'row.id < 0 && this.#inheritedUpTo !== null',
      },
    ],
    options,
  },
];
