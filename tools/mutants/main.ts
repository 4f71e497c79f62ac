/** `npm run mutants`: checks that the simulator and the tests catch known bugs. See docs/internals/verification.md. */

import { availableParallelism } from 'node:os';
import process from 'node:process';
import { EXIT_CODES, runCommand, UsageError } from '../shared/command.ts';
import { MUTANTS } from './all-mutants.ts';
import type { AnyMutant } from './mutant.ts';
import { type DrawArguments, type MutantArguments, parseMutantArguments } from './mutant-arguments.ts';
import { readMutants } from './mutant-file.ts';
import { readPins, updatePins } from './pinned-seeds.ts';
import { type MutantsReport, RUN_EXIT_CODES, reportJson, runMutants } from './run-mutants.ts';

async function run(mutants: readonly AnyMutant[], args: MutantArguments): Promise<number> {
  const report = await runMutants({ ...args, mutants, pins: readPins(), print: console.error });
  if (args.file === null) {
    pinSeeds(report);
  }
  if (args.isJson) {
    console.log(JSON.stringify(reportJson(report), null, 2));
  }
  return report.exitCode;
}

async function runRandom(draw: DrawArguments, { workers, isJson }: MutantArguments): Promise<number> {
  // Loaded on first use, because it loads the compiler.
  const { runDrawn } = await import('./random/run-drawn.ts');
  const survivors = await runDrawn({ ...draw, workers, print: console.error });
  if (isJson) {
    const forFile = survivors.map(({ name, patches }) => ({ name, patches }));
    console.log(JSON.stringify(forFile, null, 2));
  }
  return survivors.length === 0 ? RUN_EXIT_CODES.ok : RUN_EXIT_CODES.missed;
}

/** A seed that also fails without the mutant has caught nothing. */
function pinSeeds({ results, baselineFailures }: MutantsReport): void {
  const seeds = results.flatMap(({ mutant, caught }) =>
    caught === null || baselineFailures.some(({ seed }) => seed === caught.seed)
      ? []
      : [[mutant.name, caught.seed] as const],
  );
  const names = MUTANTS.map(({ name }) => name);
  if (updatePins(names, new Map(seeds))) {
    console.error('updated tools/mutants/pinned-seeds.json');
  }
}

function list(mutants: readonly AnyMutant[]): number {
  for (const { name, bug } of mutants) {
    console.log(`${name.padEnd(36)} ${bug}`);
  }
  return EXIT_CODES.ok;
}

function chooseMutants({ file, only }: MutantArguments): readonly AnyMutant[] {
  const known = file === null ? MUTANTS : readMutants(file);
  if (only === null) {
    return known;
  }
  return only.map((name) => {
    const mutant = known.find((candidate) => candidate.name === name);
    if (mutant === undefined) {
      throw new UsageError(`unknown mutant '${name}'; use --list to see all names`);
    }
    return mutant;
  });
}

// Every worker adds an exit listener.
process.setMaxListeners(0);
for (const signal of ['SIGINT', 'SIGTERM'] as const) {
  process.on(signal, () => process.exit(EXIT_CODES.interrupted));
}

await runCommand(async (argv) => {
  const args = parseMutantArguments(argv, availableParallelism());
  if (args.draw !== null) {
    return await runRandom(args.draw, args);
  }
  const mutants = chooseMutants(args);
  return args.isListing ? list(mutants) : await run(mutants, args);
});
