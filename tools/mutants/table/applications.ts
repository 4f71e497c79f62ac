/** Bugs that make a timer or an effect of an application run twice, early or never. */
import type { Mutant } from '../mutant.ts';

const EXECUTOR = 'packages/consensus/src/features/app/executor.ts';

const options = { workload: 'app', durationMs: 6000 } as const;

export const APPLICATION_MUTANTS: readonly Mutant[] = [
  {
    name: 'replaced-timer-fires',
    bug: 'A request to fire a timer is applied without a check, although the timer was replaced after the leader read it.',
    origin: 'the race between reading a schedule and writing to the log',
    patches: [
      { file: EXECUTOR, search: 'timer === undefined || timer.id !== id', replace: 'timer === undefined' },
      { file: EXECUTOR, search: 'context.timeMs < timer.dueMs', replace: 'timer.dueMs < 0' },
    ],
    options,
    pinned: [1],
  },
  {
    name: 'timers-not-indexed-after-restore',
    bug: 'The time order of the timers is not rebuilt from a snapshot, so they never fire.',
    origin: 'the hazard of any index that is derived from the state',
    patches: [
      {
        file: 'packages/consensus/src/features/app/memory-store.ts',
        search: 'await restored.buildIndexes(new Slices(clock, timers));',
        replace: '',
      },
    ],
    options,
    outcomes: ['liveness'],
    pinned: [2],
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
    ],
    options,
    pinned: [3],
  },
];
