/**
 * Finds the test files that reach each mutant. Every test file of the mutants' packages runs once, on sources that have
 * no mutation, but a *probe* at the place of each: a call that reports the mutant's position in the list.
 */
import { globSync, readFileSync } from 'node:fs';
import { inParallel } from '../../shared/in-parallel.ts';
import type { Mutation } from './mutations.ts';
import { runOnSources, type TestRun } from './run-on-sources.ts';

/** A test file that passes without a mutation. */
export interface PassingTest extends Pick<TestRun, 'durationMs' | 'reached'> {
  readonly test: string;
}

/** The same limit as that of one test in `npm test`. */
const TIMEOUT_MS = 300_000;

/** Returns the test files of the package that a source file belongs to. */
function testsFor(file: string): readonly string[] {
  const [, folder] = /^(.*)\/src\//.exec(file) ?? [];
  return folder === undefined ? [] : globSync(`${folder}/test/**/*.test.ts`).toSorted();
}

export async function findReach(
  mutations: readonly Mutation[],
  { workers, print }: { readonly workers: number; readonly print: (text: string) => void },
): Promise<readonly PassingTest[]> {
  const files = [...new Set(mutations.map(({ file }) => file))];
  const sources = Object.fromEntries(files.map((file) => [file, withProbes(file, mutations)]));
  const tests = [...new Set(files.flatMap(testsFor))];
  print(`running ${tests.length} test files without mutations, to see which mutants they reach`);
  const runs = await inParallel(tests, workers, async (test) => {
    const { failure, durationMs, reached } = await runOnSources(test, sources, TIMEOUT_MS);
    if (failure !== null) {
      print(`the unmodified library fails ${test}, so that file is left out: ${failure}`);
      return [];
    }
    return [{ test, durationMs, reached }];
  });
  return runs.flat();
}

interface Insertion {
  readonly offset: number;
  readonly text: string;
  /** Sorts the insertions at one offset: probes end before others begin, and an outer probe encloses an inner one. */
  readonly order: number;
}

function withProbes(file: string, mutations: readonly Mutation[]): string {
  const original = readFileSync(file, 'utf8');
  const insertions: Insertion[] = [];
  for (const [position, mutation] of mutations.entries()) {
    if (mutation.file !== file) {
      continue;
    }
    const { start, end, isStatement } = mutation.trigger;
    const call = `globalThis.reportReached(${position})`;
    const length = end - start;
    insertions.push(
      { offset: start, text: isStatement ? `{ ${call}; ` : `(${call}, `, order: original.length - length },
      { offset: end, text: isStatement ? ' }' : ')', order: length - original.length },
    );
  }
  let text = '';
  let copiedUpTo = 0;
  for (const insertion of insertions.toSorted((a, b) => a.offset - b.offset || a.order - b.order)) {
    text += original.slice(copiedUpTo, insertion.offset) + insertion.text;
    copiedUpTo = insertion.offset;
  }
  return text + original.slice(copiedUpTo);
}
