/**
 * Runs tests on the Node.js that runs this script.
 *
 * - `npm test` runs the fast tests, which need nothing but `npm ci`.
 * - `npm run test:full` also runs the files named `*.slow.test.ts`. These take long, or need root, the npm registry or
 *   system packages. With `-- --slow-only` it runs only those.
 * - Both accept files and flags of `node --test`: `npm test -- path/to/vote.test.ts --test-name-pattern=joint`.
 */
import { spawn } from 'node:child_process';
import { globSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { fileURLToPath } from 'node:url';
import { SOURCE_FLAGS } from './shared/source-flags.ts';

const OWN_FLAGS = ['--full', '--slow-only'];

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

const flags = [
  ...SOURCE_FLAGS,
  '--test',
  '--test-timeout=300000',
  // Each file runs in its own process. Some tests wait for timeouts, so one process more than cores keeps them all busy.
  `--test-concurrency=${availableParallelism() + 1}`,
  ...(nodeFlags.some((flag) => flag.startsWith('--test-reporter')) ? [] : ['--test-reporter=spec']),
  ...nodeFlags,
];

// Hundreds of processes load the same sources. With the compile cache, each starts in half the time.
const cache = fileURLToPath(new URL('../node_modules/.cache/compiled', import.meta.url));
const child = spawn(process.execPath, [...flags, ...(namedFiles.length > 0 ? namedFiles : findFiles())], {
  stdio: 'inherit',
  env: { NODE_COMPILE_CACHE: cache, ...process.env },
});
child.on('exit', (code, signal) => {
  process.exitCode = signal === null ? (code ?? 1) : 1;
});
