/** A restored copy can *hold* its timers and effects, so that it repeats nothing that the original does. */

import { type Rule, rule } from './validation.ts';

/** An operator can end a `releasable` hold. Nothing ends a `permanent` one, not even another restore. */
export type WorkHold = 'releasable' | 'permanent';

/** Whether the timers and effects of restored data run, or wait until an operator resumes them. */
export type EffectsChoice = 'run' | 'hold';

export const EFFECTS_CHOICE: Rule<EffectsChoice> = rule(
  "'run' or 'hold'",
  (value) => value === 'run' || value === 'hold',
);

/** The first cluster version that has holds. */
export const HOLD_CLUSTER_VERSION = 8;

/** Ends the message with which a restore is refused, because it makes a copy and lacks the choice. */
export const CHOICE_ADVICE: string =
  "must say whether its timers and effects run: pass --hold-effects (effects: 'hold') for a copy beside the original, " +
  "which would repeat its webhooks and payments, or --run-effects (effects: 'run') if it replaces the original";
