/** `npm run mutants -- --draw`: runs each drawn mutant against the test files that reach it, and lists the survivors. */
import { readFileSync } from 'node:fs';
import { basename, dirname } from 'node:path';
import { inParallel } from '../../shared/in-parallel.ts';
import type { DrawArguments } from '../mutant-arguments.ts';
import { type DrawnMutant, draw } from './draw.ts';
import { mutate } from './mutations.ts';
import { findReach, type PassingTest } from './reach.ts';
import { runOnSources } from './run-on-sources.ts';

export interface RunDrawnOptions extends DrawArguments {
  readonly workers: number;
  /** Prints a line of progress. */
  readonly print: (text: string) => void;
}

/** A test file counts as hung once it has taken this many times as long as without the mutation. */
const SLOWDOWN_MAX = 4;
const TIMEOUT_MIN_MS = 20_000;

/** Resolves with the survivors. */
export async function runDrawn(options: RunDrawnOptions): Promise<readonly DrawnMutant[]> {
  const { seed, count, areas, workers, print } = options;
  const drawnByArea = areas.map((paths) => draw({ seed, count, paths }));
  const mutants = drawnByArea.flat();
  const passing = await findReach(
    mutants.map(({ mutation }) => mutation),
    options,
  );
  const results = await inParallel(mutants.entries(), workers, async ([position, mutant]) => {
    const reaching = passing.filter(({ reached }) => reached.has(position));
    const { isCaught, description } = await runMutant(mutant, reaching, options.maxSeconds);
    print(`${mutant.name.padEnd(36)} ${description}`);
    return isCaught ? [] : [mutant];
  });
  const survivors = results.flat();
  for (const [position, drawn] of drawnByArea.entries()) {
    const ownSurvivors = drawn.filter((mutant) => survivors.includes(mutant));
    print(
      `${areas[position]?.join(', ')}: ${drawn.length - ownSurvivors.length} of ${drawn.length} mutants are caught`,
    );
    for (const { mutation } of ownSurvivors) {
      print(`  survived: ${mutation.file}:${mutation.line} (${mutation.operator})`);
    }
  }
  return survivors;
}

async function runMutant(
  { mutation }: DrawnMutant,
  reaching: readonly PassingTest[],
  maxSeconds: number,
): Promise<{ readonly isCaught: boolean; readonly description: string }> {
  const { file } = mutation;
  const sources = { [file]: mutate(readFileSync(file, 'utf8'), mutation) };
  const ordered = reaching.toSorted((a, b) => costOf(a, file) - costOf(b, file));
  const endMs = performance.now() + 1000 * maxSeconds;
  let passedCount = 0;
  for (const { test, durationMs } of ordered) {
    if (performance.now() > endMs) {
      break;
    }
    const { failure } = await runOnSources(test, sources, Math.max(TIMEOUT_MIN_MS, SLOWDOWN_MAX * durationMs));
    if (failure !== null) {
      return { isCaught: true, description: `${test}: ${failure}` };
    }
    passedCount += 1;
  }
  return { isCaught: false, description: `NOT CAUGHT by ${passedCount} of the ${reaching.length} files that reach it` };
}

/** Puts the test that is named after the source first, and then short tests, especially those of the same folder. */
function costOf({ test, durationMs }: PassingTest, file: string): number {
  if (basename(test).startsWith(`${basename(file, '.ts')}.`)) {
    return 0;
  }
  const isInSameFolder = test.startsWith(dirname(file).replace('/src', '/test'));
  return isInSameFolder ? durationMs / 10 : durationMs;
}
