/**
 * Runs tests on the Node.js that runs this script.
 *
 * - `npm test` runs the fast tests, which need nothing but `npm ci`.
 * - `npm run test:full` also runs the files named `*.slow.test.ts`. These take long, or need root, the npm registry or
 *   system packages. With `-- --slow-only` it runs only those.
 * - `--track-promises` is slower, but names the test that caused an uncaught error.
 * - Both accept files and flags of `node --test`: `npm test -- path/to/vote.test.ts --test-name-pattern=joint`.
 */
import { spawn } from 'node:child_process';
import { existsSync, globSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { availableParallelism, tmpdir } from 'node:os';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { COMPILE_CACHE, SOURCE_FLAGS } from './shared/source-flags.ts';
import { groupTestFiles } from './shared/test-groups.ts';

const OWN_FLAGS = ['--full', '--slow-only', '--track-promises'];

const args = process.argv.slice(2);
const namedFiles = args.filter((arg) => !arg.startsWith('-'));
const nodeFlags = args.filter((arg) => arg.startsWith('-') && !OWN_FLAGS.includes(arg));

function findFiles(): string[] {
  const all = globSync(['{packages/*/,}test/**/*.test.ts', 'tools/**/*.test.ts']).toSorted();
  const slow = all.filter((path) => path.endsWith('.slow.test.ts'));
  if (args.includes('--slow-only')) {
    return slow;
  }
  return args.includes('--full') ? all : all.filter((path) => !slow.includes(path));
}

const entryDirectory = mkdtempSync(join(tmpdir(), 'zlayer-test-groups-'));
process.on('exit', () => rmSync(entryDirectory, { recursive: true }));

/** Returns the file that Node.js runs for a group: its only file, or a module that imports all of them. */
function entryOf(group: readonly string[]): string {
  const [first = ''] = group;
  if (group.length === 1) {
    return first;
  }
  const entry = join(entryDirectory, `${first.replaceAll('/', '-')}-and-others.mjs`);
  writeFileSync(entry, group.map((path) => `import ${JSON.stringify(pathToFileURL(path))};\n`).join(''));
  return entry;
}

// A name may be a pattern, which Node.js expands.
const groups = groupTestFiles(namedFiles.length > 0 ? namedFiles : findFiles(), (path) =>
  existsSync(path) ? readFileSync(path, 'utf8') : null,
);

const flags = [
  ...SOURCE_FLAGS,
  ...(args.includes('--track-promises') ? [] : [`--import=${import.meta.resolve('./shared/untracked-promises.ts')}`]),
  '--test',
  '--test-timeout=300000',
  // Some tests wait for timeouts, so one process more than cores keeps them all busy.
  `--test-concurrency=${availableParallelism() + 1}`,
  ...(nodeFlags.some((flag) => flag.startsWith('--test-reporter')) ? [] : ['--test-reporter=spec']),
  ...nodeFlags,
];

const child = spawn(process.execPath, [...flags, ...groups.map(entryOf)], {
  stdio: 'inherit',
  env: { NODE_COMPILE_CACHE: COMPILE_CACHE, ...process.env },
});
child.on('exit', (code, signal) => {
  process.exitCode = signal === null ? (code ?? 1) : 1;
});
