/**
 * `npm run bench -- compare BEFORE AFTER`: runs the same loads on two commits alternately, and prints the ratios.
 *
 * By default it runs the loads of `support/standard-loads.ts`. With `--only`, each commit runs its own scenario of that
 * name instead. BEFORE then runs twice in each round, and the ratio of those runs is the noise.
 */

import { spawnSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync, statSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { createCommand, decimal, integer, repeatable, runCommand } from '../shared/command.ts';
import { compareRounds, comparisonHeading, comparisonRow, perSecond, type Round } from './support/comparison.ts';
import { makeScratch } from './support/disk.ts';
import { compareStandardLoads } from './support/standard-loads.ts';

interface Options {
  readonly only: string[];
  readonly inFlight: number[];
  readonly case: string[];
  readonly seconds: number;
  readonly rounds: number;
}

const scratch = mkdtempSync(join(tmpdir(), 'compare-'));
const worktrees: string[] = [];

await runCommand(async (argv) => {
  const command = createCommand('bench -- compare', 'Benchmarks two commits alternately, and prints the ratios.')
    .argument('<before>', 'a commit, or a checkout with its dependencies installed')
    .argument('<after>', 'the commit or checkout to compare with it')
    .addOption(repeatable('--only <scenario>', 'a scenario of npm run bench, instead of the standard loads', String))
    .addOption(repeatable('--in-flight <n>', 'a concurrency level of that scenario', integer({ min: 1 }), [1, 256]))
    .addOption(repeatable('--case <text>', 'run only the standard loads whose name contains this', String))
    .option('--seconds <n>', 'duration of each standard load', decimal({ min: 0.1 }), 2)
    .option('--rounds <n>', 'number of rounds', integer({ min: 1 }), 7)
    .parse(argv, { from: 'user' });
  const { only, inFlight, rounds, seconds, case: cases } = command.opts<Options>();
  const [before = '', after = ''] = command.args;
  const levels = inFlight.flatMap((level) => ['--in-flight', String(level)]);
  try {
    const folders = [checkout(before), checkout(after)] as const;
    if (only.length === 0) {
      const { directory, remove } = await makeScratch();
      await compareStandardLoads(folders, { rounds, seconds, cases, directory }).finally(remove);
    }
    for (const scenario of only) {
      compare(folders, ['--only', scenario, ...levels], rounds);
    }
  } finally {
    for (const folder of worktrees) {
      execute('git', ['worktree', 'remove', '--force', folder], '.');
    }
    rmSync(scratch, { recursive: true, force: true });
  }
  return 0;
});

function compare([before, after]: readonly [string, string], load: readonly string[], rounds: number): void {
  const results: Round[] = [];
  for (let round = 0; round < rounds; round += 1) {
    results.push({ before: measure(before, load), after: measure(after, load), again: measure(before, load) });
  }
  console.log(`\n${load[1]}, median of ${rounds} rounds\n${comparisonHeading()}`);
  for (const figure of compareRounds(results)) {
    console.log(comparisonRow(figure));
  }
}

/** Runs the benchmark in a checkout, and returns the rates by figure name. */
function measure(folder: string, load: readonly string[]): ReadonlyMap<string, number> {
  const path = join(scratch, 'results.json');
  execute('npm', ['run', '--silent', 'bench', '--', ...load, '--repeats', '1', '--json', path], folder);
  const { scenarios } = JSON.parse(readFileSync(path, 'utf8'));
  const figures: { name: string; unit: string; median: number }[] = scenarios[0].figures;
  const measured = new Map<string, number>();
  for (const { name, unit, median } of figures) {
    const rate = perSecond(median, unit);
    if (rate !== null) {
      measured.set(name, rate);
    }
  }
  return measured;
}

function checkout(revision: string): string {
  if (statSync(revision, { throwIfNoEntry: false })?.isDirectory() === true) {
    return resolve(revision);
  }
  const folder = join(scratch, revision.replaceAll('/', '-'));
  execute('git', ['worktree', 'add', '--detach', folder, revision], '.');
  worktrees.push(folder);
  execute('npm', ['ci', '--no-audit', '--no-fund'], folder);
  return folder;
}

/** @throws Error with the output of the command if it fails */
function execute(command: string, args: readonly string[], cwd: string): void {
  const { status, stdout, stderr } = spawnSync(command, args, { cwd, encoding: 'utf8' });
  if (status !== 0) {
    throw new Error(`${command} ${args.join(' ')} failed in ${cwd}:\n${stdout}${stderr}`);
  }
}
