/** The options with which a restore chooses whether timers and effects run. */

import { type Command, Option } from 'commander';

export interface EffectsFlags {
  readonly runEffects?: boolean;
  readonly holdEffects?: boolean;
}

export function addEffectsOptions(command: Command): Command {
  const hold = new Option('--hold-effects', 'for a copy: run no timers or effects until `effects resume`');
  return command
    .addOption(hold.conflicts('runEffects'))
    .option('--run-effects', 'run timers and effects, although the name differs or the backup holds them');
}

export function effectsChoiceOf({ runEffects, holdEffects }: EffectsFlags): 'run' | 'hold' | undefined {
  if (holdEffects === true) {
    return 'hold';
  }
  return runEffects === true ? 'run' : undefined;
}
