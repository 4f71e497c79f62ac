/** Runs `npm run mutants` as a process, and checks its exit codes. */

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, test } from 'node:test';
import { NodeProcess } from '../../../test/support/node-process.ts';
import { SOURCE_FLAGS } from '../../../test/support/source-flags.ts';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { MUTANTS } from '../all-mutants.ts';

const COMMAND = join(import.meta.dirname, '../main.ts');

interface Ended {
  readonly status: number | null;
  readonly stdout: string;
  readonly stderr: string;
}

function run(...args: string[]): Ended {
  return spawnSync(process.execPath, [...SOURCE_FLAGS, COMMAND, ...args], { encoding: 'utf8' });
}

/** Runs ad hoc mutants on a few short seeds. */
function runFile(mutants: readonly object[], ...args: string[]): Ended {
  return run('--file', writeMutants(mutants), '--workers', '1', ...args);
}

function writeMutants(mutants: readonly object[]): string {
  return writeTemporary('mutants.json', JSON.stringify(mutants));
}

function writeTemporary(name: string, text: string): string {
  const directory = temporaryDirectory();
  const file = join(directory, name);
  writeFileSync(file, text);
  return file;
}

const HARMLESS = {
  name: 'harmless',
  patches: [
    {
      file: 'packages/consensus/src/core/quorum.ts',
      search: 'return Math.floor(voters.length / 2) + 1;',
      replace: 'return Math.floor(voters.length / 2 + 1);',
    },
  ],
  options: { nodes: 3, durationMs: 500 },
};

/** Two of five voters are removed, and two of the remaining three crash permanently, so no progress is possible. */
const UNSURVIVABLE = [
  { id: 1, atMs: 0, action: { type: 'remove', target: 4 } },
  { id: 2, atMs: 3000, action: { type: 'remove', target: 5 } },
  { id: 3, atMs: 8000, action: { type: 'crash', target: 1, afterCalls: 0, downMs: null } },
  { id: 4, atMs: 8000, action: { type: 'crash', target: 2, afterCalls: 0, downMs: null } },
];

describe('npm run mutants', () => {
  test('exits with 2 when a mutant is not caught', () => {
    const { status, stderr } = runFile([HARMLESS], '--seeds', '2');
    assert.equal(status, 2, stderr);
    assert.match(stderr, /harmless +2 seeds .* NOT CAUGHT[\s\S]*0 of 1 mutants are caught/);
  });

  test('exits with 0 when a mutant is caught by its pinned seed, which the unmodified library passes', () => {
    const [mutant] = MUTANTS;
    assert.ok(mutant !== undefined);
    const { status, stdout, stderr } = run('--reduced', '--only', mutant.name, '--json');
    assert.equal(status, 0, stderr);
    const report = JSON.parse(stdout);
    const [{ name, caught }] = report.mutants;
    assert.deepEqual([name, caught.outcome], [mutant.name, 'safety']);
    assert.deepEqual(report.baseline.failures, []);
  });

  test('exits with 3 when the unmodified library fails a seed', () => {
    const options = { nodes: 5, durationMs: 9000, schedule: UNSURVIVABLE };
    const { status, stderr } = runFile([{ ...HARMLESS, options, outcomes: ['liveness'] }], '--seeds', '1');
    assert.equal(status, 3, stderr);
    assert.match(stderr, /the unmodified library fails seed 1 with .*: liveness: elects/);
  });

  test('exits with 4 when a patch does not match', () => {
    const misfit = { ...HARMLESS, patches: [{ ...HARMLESS.patches[0], search: 'no such text' }] };
    const { status, stderr } = runFile([misfit], '--seeds', '1');
    assert.equal(status, 4, stderr);
    assert.match(stderr, /quorum\.ts must contain this text exactly once, but contains it 0 times/);
  });

  test('exits with 1 on a usage error', () => {
    for (const [args, message] of [
      [['--bogus'], /--bogus[\s\S]*--help lists all options/],
      [['--only', 'no-such'], /unknown mutant 'no-such'; use --list/],
      [['--file', '/no/such/file'], /cannot read/],
    ] as const) {
      const { status, stderr } = run(...args);
      assert.equal(status, 1);
      assert.match(stderr, message);
    }
  });

  test('leaves no process behind when it is interrupted', async (t) => {
    const [patch] = HARMLESS.patches;
    const patches = [{ ...patch, replace: `console.error('a seed is running'); ${patch?.replace}` }];
    const file = writeMutants([{ ...HARMLESS, patches }]);
    const command = new NodeProcess(t, [COMMAND, '--file', file, '--workers', '1', '--seeds', '100000']);
    await command.whenPrinted(/a seed is running/);
    // The worker shares the command's output streams, so they close only once the worker has exited.
    assert.deepEqual(await command.kill('SIGTERM'), [130, null]);
  });

  test('lists all mutants', () => {
    const { status, stdout } = run('--list');
    assert.equal(status, 0);
    assert.deepEqual(
      stdout
        .trim()
        .split('\n')
        .map((line) => line.split(' ')[0]),
      MUTANTS.map(({ name }) => name),
    );
  });
});

describe('a mutant that names a test file', () => {
  const file = 'test/support/source-flags.ts';
  const search = "'--conditions=zlayer-source'";
  // The import is inside the test, where a load error would look like a failure of that test.
  const passing = `test('has the flag', async () => {
    const { SOURCE_FLAGS } = await import(${JSON.stringify(import.meta.resolve(`../../../${file}`))});
    assert.ok(SOURCE_FLAGS.includes(${search}));
  });`;

  for (const [when, exitCode, source, patch, message] of [
    ['a test fails only with the patch', 0, passing, {}, /: has the flag\n1 of 1 mutants/],
    ['the tests pass with the patch', 2, passing, { replace: `(${search})` }, /NOT CAUGHT/],
    ['a test fails without the patch', 3, "test('x', () => assert.fail());", {}, /library fails.*: x.*0 of 1/s],
    ['the patch does not match', 4, passing, { search: 'no such text' }, /exactly once/],
    ['the patched file does not exist', 4, passing, { file: 'missing.ts' }, /Cannot find module/],
    ['the patched file cannot be loaded', 4, passing, { replace: 'missing' }, /missing is not defined/],
    ['a suite cannot be declared', 4, "test.describe('x', () => assert.fail());", {}, /no test failed/],
  ] as const) {
    test(`exits with ${exitCode} when ${when}`, () => {
      const testFile = writeTemporary(
        'some.test.mjs',
        `import assert from 'node:assert'; import test from 'node:test'; ${source}`,
      );
      const patches = [{ file, search, replace: "''", ...patch }];
      const { status, stderr } = runFile([{ name: 'some', patches, test: testFile }]);
      assert.equal(status, exitCode, stderr);
      assert.match(stderr, message);
    });
  }
});
