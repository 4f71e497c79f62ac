/** `npm run check`: runs all checks, or some: `npm run check -- format types`, `npm run check -- --without=test`. */

import { exec } from 'node:child_process';
import { availableParallelism } from 'node:os';
import { Argument, Option, program } from 'commander';

const TSC = 'node node_modules/typescript-native/bin/tsc';

/** The command of each part, cheapest first. One part runs per core. */
const parts: ReadonlyMap<string, string> = new Map([
  ['format', 'biome check --error-on-warnings'],
  ['layers', 'depcruise --config .dependency-cruiser.mjs packages tools test examples'],
  [
    'types',
    `${TSC} -p tsconfig.check.json --incremental && ${TSC} -p tsconfig.core.json && ${TSC} -p packages/dashboard`,
  ],
  ['dead', 'knip'],
  ['reference', 'typedoc --emit none'],
  [
    'exports',
    ['npm run build', ...['exports', 'api', 'bundles'].map((name) => `node tools/package/check-${name}.ts`)].join(
      ' && ',
    ),
  ],
  ['test', 'npm test'],
]);

/** These run one at a time: building replaces the `dist` folders, and the tests use all cores. */
const ALONE = new Set(['exports', 'test']);

const names = [...parts.keys()];
program
  .name('npm run check --')
  .description('Runs the checks of the repository without modifying any source file.')
  .addArgument(new Argument('[part...]', 'run only these parts').choices(names))
  .addOption(new Option('--without <part...>', 'skip these parts').choices(names))
  .showSuggestionAfterError(false)
  .parse();
const named = program.args;
const { without = [] } = program.opts<{ without?: string[] }>();

const failed: string[] = [];
const wanted = [...parts].filter(([name]) => !without.includes(name) && (named.length === 0 || named.includes(name)));
const together = wanted.filter(([name]) => !ALONE.has(name));
await Promise.all(Array.from({ length: availableParallelism() }, () => runAll(together)));
await runAll(wanted.filter(([name]) => ALONE.has(name)));

if (failed.length > 0) {
  console.log(`failed: ${failed.join(', ')}`);
  process.exitCode = 1;
}

/** Runs parts from a shared queue until it is empty. */
async function runAll(list: [string, string][]): Promise<void> {
  for (let part = list.shift(); part !== undefined; part = list.shift()) {
    const [name, command] = part;
    const startedAtMs = performance.now();
    const { isOk, output } = await run(command);
    const seconds = ((performance.now() - startedAtMs) / 1000).toFixed(1);
    console.log(`${isOk ? 'ok    ' : 'FAILED'} ${seconds.padStart(6)} s  ${name}`);
    if (!isOk) {
      failed.push(name);
      console.log(output);
    }
  }
}

function run(command: string): Promise<{ readonly isOk: boolean; readonly output: string }> {
  return new Promise((resolve) => {
    exec(command, { maxBuffer: 2 ** 28 }, (error, stdout, stderr) => {
      resolve({ isOk: error === null, output: `${stdout}${stderr}` });
    });
  });
}
