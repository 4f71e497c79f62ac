/**
 * Runs the test suite on the Node.js that runs this script: all tests by default, or the files and flags given.
 * `npm test -- packages/consensus/test/core/quorum/*.test.ts --test-name-pattern=joint`
 */
import { spawn } from 'node:child_process';
import { availableParallelism } from 'node:os';
import { fileURLToPath } from 'node:url';
import { SOURCE_FLAGS } from './shared/source-flags.ts';

const flags = [
  ...SOURCE_FLAGS,
  '--test',
  '--test-timeout=300000',
  // One process a file, and one more at a time than there are cores: some tests wait for others to time out. By default
  // one core would stay idle.
  `--test-concurrency=${availableParallelism() + 1}`,
];

const isFlag = (argument: string): boolean => argument.startsWith('-');
// Node.js takes what follows the first file for files, or ignores it.
const given = process.argv.slice(2).filter(isFlag);
const named = process.argv.slice(2).filter((argument) => !isFlag(argument));
const files = named.length > 0 ? named : ['{packages/*/,}test/**/*.test.ts', 'tools/**/*.test.ts'];
if (!given.some((argument) => argument.startsWith('--test-reporter'))) {
  flags.push('--test-reporter=spec');
}

// Hundreds of processes load the same sources: compiled once, each starts in half the time.
const cache = fileURLToPath(new URL('../node_modules/.cache/compiled', import.meta.url));
const child = spawn(process.execPath, [...flags, ...given, ...files], {
  stdio: 'inherit',
  env: { NODE_COMPILE_CACHE: cache, ...process.env },
});
child.on('exit', (code, signal) => {
  process.exitCode = signal === null ? (code ?? 1) : 1;
});
