import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { describe, test } from 'node:test';
import { readHelpTexts } from '../../../test/docs/help.ts';
import { findCodeBlocks, readRepositoryFile } from '../../../test/docs/markdown.ts';
import manifest from '../package.json' with { type: 'json' };
import { Context } from '../src/context.ts';
import { createProgram } from '../src/program.ts';
import { fakeTerminal, runCommand } from './fake-terminal.ts';
import { runProgram } from './program.ts';

const PAGE = 'docs/reference/cli.md';
/** A code block with the help of a command, whose name it captures. */
const HELP_BLOCK = /^```text\nUsage: (zlayer-consensus(?: [a-z][a-z-]*)*) .*?^```$/gms;

const document = readRepositoryFile(PAGE);
const context = new Context({ terminal: fakeTerminal(), signal: new AbortController().signal, json: false });
const NAMES = createProgram(context).commands.map((command) => command.name());

async function helpOf(...words: readonly string[]): Promise<string> {
  const { code, output, errors } = await runCommand([...words, '--help']);
  assert.deepEqual([code, errors], [0, '']);
  return output;
}

describe(PAGE, () => {
  test('contains the current help of every command', async () => {
    const helps = await readHelpTexts();
    const shown: string[] = [];
    const current = document.replaceAll(HELP_BLOCK, (_block, name: string) => {
      shown.push(name);
      return `\`\`\`text\n${helps.get(name) ?? `Usage: ${name} [options]\n`}\`\`\``;
    });
    const advice = 'each command needs a text block that begins with "Usage: COMMAND [options]"';
    assert.deepEqual(shown.toSorted(), [...helps.keys()].toSorted(), advice);
    if (process.env['UPDATE_HELP'] === '1') {
      writeFileSync(new URL(`../../../${PAGE}`, import.meta.url), current);
    } else {
      assert.ok(current === document, `the help in ${PAGE} is outdated: run npm run fix`);
    }
  });

  test('shows every section of the output of inspect and recover-quorum', () => {
    const shown = findCodeBlocks(document).map(({ code }) => code);
    const inspection = shown.find((code) => code.includes('Members since')) ?? '';
    for (const part of ['  cluster  ', '\nLog: ', '  committed  ', '\nSnapshots\n', '\nEntries ']) {
      assert.ok(inspection.includes(part), part);
    }
    const recovery = shown.find((code) => code.startsWith('Would make node')) ?? '';
    for (const part of ['- Lost: ', '- Excluded: ', '- Newly committed: ', '- Written atomically: ', '- Next: ']) {
      assert.ok(recovery.includes(part), part);
    }
  });
});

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
