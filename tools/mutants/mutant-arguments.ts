import { Option } from 'commander';
import { createCommand, integer, UsageError } from '../shared/command.ts';

/** The command line of `npm run mutants`. */

const DESCRIPTION =
  'Injects known bugs into the library, one at a time and only in memory, and runs the simulator until it ' +
  'catches each, or the test file that the mutant names. With --draw, it tests random mutants instead. See docs/internals/verification.md.';

const EPILOG = `
Exit codes: 0 all mutants were caught and the unmodified library passes the same seeds, 1 usage error, 2 a mutant was
not caught, 3 the unmodified library fails a seed or a test, 4 a mutant cannot be run, 130 interrupted.`;

type Options = Partial<
  Record<'seeds' | 'from' | 'workers' | 'draw' | 'seed' | 'maxSeconds', number> &
    Record<'only' | 'file', string> &
    Record<'reduced' | 'list' | 'json', true>
>;

export interface DrawArguments {
  readonly seed: number;
  /** The number of mutants for each area. */
  readonly count: number;
  /** The folders and files of each area. */
  readonly areas: readonly (readonly string[])[];
  /** After this time, no further test file is started for a mutant. */
  readonly maxSeconds: number;
}

export interface MutantArguments {
  /** `null` unless the mutants are drawn at random. */
  readonly draw: DrawArguments | null;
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
  const command = createCommand('mutants', DESCRIPTION)
    .argument('[area...]', 'with --draw: a source folder or file, or several separated by commas')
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
    .addOption(
      new Option('--draw <count>', 'draw this many random mutants from each area, and list the survivors')
        .argParser(integer({ min: 1 }))
        .conflicts(['only', 'seeds', 'from', 'reduced', 'file', 'list']),
    )
    .option('--seed <seed>', 'with --draw: the seed of the draw (default: 1)', integer({ min: 0 }))
    .option('--max-seconds <n>', 'with --draw: the time for each mutant (default: no limit)', integer({ min: 1 }))
    .option('--list', 'list the mutants and exit')
    .option('--json', 'print the results as JSON on standard output')
    .addHelpText('after', EPILOG)
    .parse(argv, { from: 'user' });
  const options = command.opts<Options>();
  const { only, seeds, from, reduced, workers, file, list, json } = options;
  return {
    draw: drawArgumentsOf(options, command.args),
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

function drawArgumentsOf({ draw, seed, maxSeconds }: Options, areas: readonly string[]): DrawArguments | null {
  if (draw === undefined) {
    if (areas.length > 0 || seed !== undefined || maxSeconds !== undefined) {
      throw new UsageError('folders, --seed and --max-seconds need --draw');
    }
    return null;
  }
  if (areas.length === 0) {
    throw new UsageError('--draw needs a folder, such as packages/consensus/src/core');
  }
  return {
    seed: seed ?? 1,
    count: draw,
    areas: areas.map((area) => area.split(',')),
    maxSeconds: maxSeconds ?? Number.POSITIVE_INFINITY,
  };
}

function namesOf(list: string): readonly string[] {
  const names = list.split(',').filter((name) => name !== '');
  if (names.length === 0) {
    throw new UsageError('--only needs the name of a mutant');
  }
  return names;
}
