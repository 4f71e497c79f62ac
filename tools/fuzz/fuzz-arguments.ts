/** The command line of the fuzzer. */
import { decimal, integer, oneOf, readArguments } from '../shared/arguments.ts';
import type { FuzzJob } from './run/fuzz-job.ts';
import { TARGET_NAMES, type TargetName } from './targets.ts';

const SECONDS = 10;

export const HELP: string = `Damages what real nodes sent and stored, with checksums that are right again, and lets nodes read it.

  npm run fuzz -- [options]

  --target NAME   only this one of ${TARGET_NAMES.join(', ')}
  --seed S        decides what is recorded and how it is damaged (default 1)
  --seconds N     how long each target is tried (default ${SECONDS}; with --frames no limit)
  --frames N      how many frames of each target instead
  --from N        the first frame (default 0)
  --help          print this

Exit codes: 0 all was refused or understood, 1 wrong usage, 2 something else happened, 4 the fuzzer broke.
`;

export interface FuzzArguments extends Omit<FuzzJob, 'module'> {
  readonly targets: readonly TargetName[];
}

/** @throws UsageError */
export function parseArguments(given: readonly string[]): FuzzArguments {
  const { target, seconds, frames, ...rest } = readArguments(given, {
    target: oneOf(TARGET_NAMES, null),
    seed: integer({ min: 0 }, 1),
    seconds: decimal({ min: 0.1 }, null),
    frames: integer({ min: 1 }, null),
    from: integer({ min: 0 }, 0),
  });
  return {
    ...rest,
    targets: target === null ? TARGET_NAMES : [target],
    frames: frames ?? Number.POSITIVE_INFINITY,
    seconds: seconds ?? (frames === null ? SECONDS : Number.POSITIVE_INFINITY),
  };
}
