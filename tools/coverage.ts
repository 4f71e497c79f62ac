/**
 * `npm run coverage [-- PACKAGE...]` measures how much of each package's `src` its own tests run, including the slow
 * ones. A package is named by its folder. Exits with 1 if a test fails or Node.js reports no coverage.
 */
import { spawnSync } from 'node:child_process';
import { existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { Argument, program } from 'commander';

const REPORTS = 'node_modules/.cache/coverage';

/** Runs the tests of a package, and returns its row of the table. */
function measure(name: string): string {
  const reportFile = `${REPORTS}/${name}.txt`;
  writeFileSync(reportFile, '');
  const { status } = spawnSync(
    process.execPath,
    [
      'tools/test.ts',
      '--experimental-test-coverage',
      `--test-coverage-include=packages/${name}/src/**`,
      '--test-reporter=spec',
      `--test-reporter-destination=${reportFile}`,
      '--full',
      ...[`packages/${name}`, `test/system/${name}`].filter((folder) => existsSync(folder)),
    ],
    // V8 reports less precise coverage for functions from the compile cache.
    { stdio: 'inherit', env: { ...process.env, NODE_DISABLE_COMPILE_CACHE: '1' } },
  );
  const report = readFileSync(reportFile, 'utf8');
  const percentages = /all files +\| +([\d.]+) \| +([\d.]+) \| +([\d.]+)/.exec(report)?.slice(1);
  if (status !== 0 || percentages === undefined) {
    console.error(`the run of ${name} failed; see ${reportFile}`);
    process.exitCode = 1;
  }
  return `| ${name} | ${(percentages ?? ['-', '-', '-']).join(' | ')} |`;
}

const packages = readdirSync('packages');
const { args } = program
  .name('npm run coverage --')
  .description("Measures how much of each package's src its own tests run, including the slow ones.")
  .addArgument(new Argument('[package...]', 'the folders of the packages; default: all').choices(packages))
  .showSuggestionAfterError(false)
  .parse();
const names = args.length > 0 ? args : packages;

mkdirSync(REPORTS, { recursive: true });
console.log('| package | lines % | branches % | functions % |\n|---|---|---|---|');
for (const name of names) {
  console.log(measure(name));
}
console.log(`\nThe test results and the uncovered lines of each file are in ${REPORTS}.`);
