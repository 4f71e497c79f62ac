import { Option } from 'commander';
import { createCommand, integer, UsageError } from '../shared/command.ts';

/** The command line of `npm run mutants`. */

const DESCRIPTION =
  'Injects known bugs into the library, one at a time and only in memory, and runs the simulator until it ' +
  'catches each, or the test file that the mutant names. See docs/internals/verification.md.';

const EPILOG = `
Exit codes: 0 all mutants were caught and the unmodified library passes the same seeds, 1 usage error, 2 a mutant was
not caught, 3 the unmodified library fails a seed or a test, 4 a mutant cannot be run, 130 interrupted.`;

type Options = Partial<
  Record<'seeds' | 'from' | 'workers', number> &
    Record<'only' | 'file', string> &
    Record<'reduced' | 'list' | 'json', true>
>;

export interface MutantArguments {
  /** `null` selects all mutants. */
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
export function parseMutantArguments(argv: readonly string[], processors: number): MutantArguments {
  const { only, seeds, from, reduced, workers, file, list, json } = createCommand('mutants', DESCRIPTION)
    .option('--only <names>', 'run only these mutants, comma-separated')
    .option('--seeds <n>', `maximum number of seeds per mutant (default: ${DEFAULT_SEEDS})`, integer({ min: 1 }))
    .option('--from <seed>', 'the first seed (default: 1)', integer({ min: 0 }))
    .addOption(
      new Option('--reduced', 'quick check: the pinned seed of each mutant, then at most 300 others').conflicts([
        'seeds',
        'from',
      ]),
    )
    .option('--workers <n>', 'number of mutants to run in parallel (default: one per CPU)', integer({ min: 1 }))
    .option('--file <file>', 'read the mutants from this JSON file instead of using the built-in ones')
    .option('--list', 'list the mutants and exit')
    .option('--json', 'print the results as JSON on standard output')
    .addHelpText('after', EPILOG)
    .parse(argv, { from: 'user' })
    .opts<Options>();
  return {
    only: only === undefined ? null : namesOf(only),
    seeds: seeds ?? DEFAULT_SEEDS,
    from: from ?? 1,
    isReduced: reduced ?? false,
    workers: workers ?? processors,
    file: file ?? null,
    isListing: list ?? false,
    isJson: json ?? false,
  };
}

function namesOf(list: string): readonly string[] {
  const names = list.split(',').filter((name) => name !== '');
  if (names.length === 0) {
    throw new UsageError('--only needs the name of a mutant');
  }
  return names;
}
