/** Runs all mutants, and then runs the unmodified library on the same seeds. */
import { inParallel } from '../shared/in-parallel.ts';
import { type BaselineFailure, baselineRuns, runBaseline } from './baseline.ts';
import { type HuntResult, hunt } from './hunt.ts';
import type { AnyMutant, Mutant, TestMutant } from './mutant.ts';
import type { MutantArguments } from './mutant-arguments.ts';
import { baselineLine, resultJson, resultLine } from './result-text.ts';
import { runTestFile } from './run-test-file.ts';

/** A baseline failure takes precedence over a missed mutant. */
export const RUN_EXIT_CODES = { ok: 0, missed: 2, baseline: 3 } as const;

/** Number of further seeds that a reduced run tries if the pinned seed no longer catches a mutant. */
const REDUCED_SEEDS = 300;

/** Progress is printed after this many seeds. */
const PROGRESS_SEEDS = 100;

export interface RunMutantsOptions extends Pick<MutantArguments, 'seeds' | 'from' | 'isReduced' | 'workers'> {
  readonly mutants: readonly AnyMutant[];
  /** The seed with which a reduced run starts, by the name of the mutant. */
  readonly pins: ReadonlyMap<string, number>;
  /** Prints a line of progress. */
  readonly print: (text: string) => void;
}

interface TestResult extends Pick<TestMutant, 'name' | 'test'> {
  /** The title of the test that failed with the patches, or `null`. */
  readonly caught: { readonly by: string } | null;
}

interface TestFailure {
  readonly test: string;
  readonly message: string;
}

export interface MutantsReport {
  readonly exitCode: number;
  readonly testResults: readonly TestResult[];
  /** The test files that fail without patches. */
  readonly testFailures: readonly TestFailure[];
  readonly results: readonly HuntResult[];
  readonly baselineSeeds: number;
  readonly baselineFailures: readonly BaselineFailure[];
}

/** @throws Error if a mutant cannot be run. */
export async function runMutants(options: RunMutantsOptions): Promise<MutantsReport> {
  const { mutants, workers, print } = options;
  const tested = mutants.filter((mutant) => 'test' in mutant);
  const simulated = mutants.filter((mutant): mutant is Mutant => !('test' in mutant));
  const { testResults, testFailures } = await runTestMutants(tested, options);
  const results = await inParallel(simulated, workers, async (mutant) => {
    const result = await hunt(mutant, { seeds: seedsFor(mutant, options), onSeed: progressOf(print) });
    print(resultLine(result));
    return result;
  });
  const missed = [...results, ...testResults].filter(({ caught }) => caught === null);
  print(`${mutants.length - missed.length} of ${mutants.length} mutants are caught`);
  const runs = baselineRuns(results);
  const baselineFailures = await runBaseline(runs, workers, (done) => {
    if (done % PROGRESS_SEEDS === 0) {
      print(`the unmodified library ran ${done} of ${runs.length} seeds`);
    }
  });
  for (const failure of baselineFailures) {
    print(baselineLine(failure));
  }
  print(
    `the unmodified library passes ${runs.length - baselineFailures.length} of the ${runs.length} seeds that were used`,
  );
  const exitCode = exitCodeOf(missed.length, baselineFailures.length + testFailures.length);
  return { exitCode, results, baselineSeeds: runs.length, baselineFailures, testResults, testFailures };
}

/** Runs each test file without patches, and then with each of its mutants. A file that already fails catches nothing. */
async function runTestMutants(
  mutants: readonly TestMutant[],
  { workers, print }: RunMutantsOptions,
): Promise<Pick<MutantsReport, 'testResults' | 'testFailures'>> {
  const testFailures: TestFailure[] = [];
  await inParallel([...new Set(mutants.map(({ test }) => test))], workers, async (test) => {
    const message = await runTestFile(test, []);
    if (message !== null) {
      testFailures.push({ test, message });
      print(`the unmodified library fails ${test}: ${message}`);
    }
  });
  const testResults = await inParallel(mutants, workers, async ({ name, test, patches, titles }) => {
    const by = testFailures.some((failure) => failure.test === test) ? null : await runTestFile(test, patches, titles);
    print(`${name.padEnd(36)} ${test}: ${by ?? 'NOT CAUGHT'}`);
    return { name, test, caught: by === null ? null : { by } };
  });
  return { testResults, testFailures };
}

export function reportJson({
  results,
  baselineSeeds,
  baselineFailures,
  testResults,
  testFailures,
}: MutantsReport): object {
  const failures = baselineFailures.map(({ options, seed, summary }) => ({ options, seed, message: summary.message }));
  return {
    mutants: [...results.map(resultJson), ...testResults],
    baseline: { seeds: baselineSeeds, failures: [...failures, ...testFailures] },
  };
}

/** Returns the seeds to try, in order. */
function seedsFor({ name }: Mutant, { isReduced, from, seeds, pins }: RunMutantsOptions): readonly number[] {
  return isReduced ? [...new Set([pins.get(name) ?? 1, ...range(1, REDUCED_SEEDS)])] : range(from, seeds);
}

function range(from: number, count: number): readonly number[] {
  return Array.from({ length: count }, (_, position) => from + position);
}

function exitCodeOf(missed: number, baselineFailures: number): number {
  if (baselineFailures > 0) {
    return RUN_EXIT_CODES.baseline;
  }
  return missed > 0 ? RUN_EXIT_CODES.missed : RUN_EXIT_CODES.ok;
}

function progressOf(print: (text: string) => void): (mutant: Mutant) => void {
  let seeds = 0;
  return ({ name }) => {
    seeds += 1;
    if (seeds % PROGRESS_SEEDS === 0) {
      print(`${name}: ${seeds} seeds so far`);
    }
  };
}
