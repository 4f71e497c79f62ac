/** The command line of `npm run mutants`. */
import { flag, integer, readArguments, text } from '../shared/arguments.ts';
import { UsageError } from '../shared/usage-error.ts';

export const HELP: string = `Puts known bugs of consensus systems back into the library, one at a time and only in the processes that this command
starts, and runs the simulator on each until it catches the bug. Fails when it misses one. See docs/internals/mutants.md.

  npm run mutants -- [options]

  --only NAMES       only these mutants, comma-separated
  --seeds N          most seeds for each (default 2000)
  --from S           the first seed (default 1)
  --reduced          first the seeds that are known to catch each mutant, then at most 300 others, for a quick check
  --workers N        mutants to run at a time (default: one for each processor)
  --file FILE        the mutants of this JSON file instead of the known ones
  --list             list the mutants and end
  --json             print the results as JSON on the standard output
  --help             print this

Exit codes: 0 all mutants are caught and the unchanged library passes the same seeds, 1 wrong usage, 2 a mutant is not
caught, 3 the unchanged library fails a seed, 4 a mutant can't be run, 130 interrupted.
`;

export interface MutantArguments {
  /** `null`: all of them. */
  readonly only: readonly string[] | null;
  readonly seeds: number;
  readonly from: number;
  readonly isReduced: boolean;
  readonly workers: number;
  readonly file: string | null;
  readonly isListing: boolean;
  readonly isJson: boolean;
}

const DEFAULT_SEEDS = 2000;

/** @throws UsageError */
export function parseMutantArguments(given: readonly string[], processors: number): MutantArguments {
  const { only, seeds, from, reduced, workers, file, list, json } = readArguments(given, {
    only: text(null),
    seeds: integer({ min: 1 }, null),
    from: integer({ min: 0 }, null),
    reduced: flag,
    workers: integer({ min: 1 }, processors),
    file: text(null),
    list: flag,
    json: flag,
  });
  if (reduced && (seeds !== null || from !== null)) {
    throw new UsageError(
      '--reduced runs the seeds that are known to catch a mutant first: leave out --seeds and --from',
    );
  }
  return {
    only: only === null ? null : namesOf(only),
    seeds: seeds ?? DEFAULT_SEEDS,
    from: from ?? 1,
    isReduced: reduced,
    workers,
    file,
    isListing: list,
    isJson: json,
  };
}

function namesOf(list: string): readonly string[] {
  const names = list.split(',').filter((name) => name !== '');
  if (names.length === 0) {
    throw new UsageError('--only needs the name of a mutant');
  }
  return names;
}
