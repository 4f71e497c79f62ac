import { ACCEPT_REPLAY_VARIABLE } from './errors.ts';
import { unknownVariables } from './user-text.ts';

/** Returns a warning for each unknown `ZLAYER_` variable, except those that `zlayer-sqlite` checks itself. */
export function variableWarnings(environment: Readonly<Record<string, string | undefined>>): string[] {
  return unknownVariables(environment, 'ZLAYER_', [ACCEPT_REPLAY_VARIABLE])
    .filter((name) => !name.toUpperCase().includes('ZLAYER_SQLITE_'))
    .map((name) => `the environment variable ${name} is unknown, and is ignored: correct its name, or unset it`);
}
