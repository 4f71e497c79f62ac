import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { readRepositoryFile } from '../../../test/docs/markdown.ts';
import manifest from '../package.json' with { type: 'json' };
import { Context } from '../src/context.ts';
import { createProgram } from '../src/program.ts';
import { fakeTerminal, runCommand } from './fake-terminal.ts';
import { runProgram } from './program.ts';

const context = new Context({ terminal: fakeTerminal(), signal: new AbortController().signal, json: false });
const NAMES = createProgram(context).commands.map((command) => command.name());

async function helpOf(...words: readonly string[]): Promise<string> {
  const { code, output, errors } = await runCommand([...words, '--help']);
  assert.deepEqual([code, errors], [0, '']);
  return output;
}

describe('--help', () => {
  test('fits in 100 columns for every command', async () => {
    const lines = (await Promise.all(NAMES.map((name) => helpOf(name)))).join('').split('\n');
    assert.deepEqual(
      lines.filter((line) => line.length > 100),
      [],
    );
  });

  test('prints the same text as -h and the help command', async () => {
    for (const words of [[], ['verify']]) {
      const expected = { code: 0, output: await helpOf(...words), errors: '' };
      assert.deepEqual(await runCommand([...words, '-h']), expected);
      assert.deepEqual(await runCommand(['help', ...words]), expected);
    }
  });
});

test('--version prints the version of the package', async () => {
  const { code, stdout } = await runProgram(['--version']);
  assert.deepEqual([code, stdout], [0, `${manifest.version}\n`]);
});

test('the package installs the command as zlayer-consensus', () => {
  assert.deepEqual(manifest.bin, { 'zlayer-consensus': './dist/main.js' });
  assert.ok(readRepositoryFile('packages/cli/src/main.ts').startsWith('#!/usr/bin/env node\n'));
});
