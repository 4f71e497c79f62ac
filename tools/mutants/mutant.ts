/** A mutant is a known bug that is patched into the sources of one process. */
import type { SimOptions, SimOutcome } from '../simulator/run/sim-options.ts';
import type { FaultAction, FaultItem } from '../simulator/schedule/fault-item.ts';

/** A text replacement in a source file. */
export interface Patch {
  /** The path from the root of the repository. */
  readonly file: string;
  /** Must occur exactly once in the file, so that a refactoring cannot silently disable the mutant. */
  readonly search: string;
  readonly replace: string;
}

/** The options shared by all runs of a mutant. */
export type SeedOptions = Omit<SimOptions, 'seed' | 'trace'>;

interface MutantBase {
  readonly name: string;
  /** A one-sentence description of the bug. */
  readonly bug: string;
  /** Where the bug occurred, or which text warns about it. */
  readonly origin: string;
  readonly patches: readonly Patch[];
}

/** A mutant that a test file must catch, for code that the simulator does not run. */
export interface TestMutant extends MutantBase {
  /** The path from the root of the repository. The file must pass without the patches, and fail with them. */
  readonly test: string;
  /** A regular expression for the titles of the tests that run with the patches. Default: all tests of the file. */
  readonly titles?: string;
}

/** A mutant that the simulator must catch. */
export interface Mutant extends MutantBase {
  /** Options for a bug that random schedules rarely expose. Default: those of `npm run sim`. */
  readonly options?: SeedOptions;
  /** The outcomes that count as catching it. Default: only `safety`, because a node that merely stops proves little. */
  readonly outcomes?: readonly SimOutcome[];
}

export type AnyMutant = Mutant | TestMutant;

export function countsAsCaught({ outcomes = ['safety'] }: Mutant, outcome: SimOutcome): boolean {
  return outcomes.includes(outcome);
}

export interface Cycle {
  readonly everyMs: number;
  readonly times: number;
  /** The faults, with their times within the cycle. */
  readonly faults: readonly (readonly [atMs: number, action: FaultAction])[];
}

/** Builds a schedule that repeats a few faults, for bugs that appear only when those faults coincide. */
export function repeatedFaults({ everyMs, times, faults }: Cycle): readonly FaultItem[] {
  const starts = Array.from({ length: times }, (_, position) => position * everyMs);
  return starts
    .flatMap((startMs) => faults.map(([atMs, action]) => ({ atMs: startMs + atMs, action })))
    .map((item, position) => ({ id: position + 1, ...item }));
}
