import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import manifest from '../../package.json' with { type: 'json' };
import { ENTRY_POINTS } from './entry-points.ts';
import { findCodeBlocks, readRepositoryFile } from './markdown.ts';

const PROGRAM_FILE = 'examples/first-program/first-program.ts';

const readme = readRepositoryFile('README.md');
const program = findCodeBlocks(readme).find(({ language }) => language === 'ts')?.code ?? '';

describe('the program of the README', () => {
  test('is on the first screen, and is short', () => {
    assert.ok(readme.split('\n').indexOf('```ts') < 25);
    assert.ok(program.trimEnd().split('\n').length <= 15);
  });

  test(`is the one that is compiled as ${PROGRAM_FILE}`, () => {
    assert.equal(program, readRepositoryFile(PROGRAM_FILE));
  });
});

describe('the README', () => {
  test('names only commands that the package has', () => {
    const commands = [...readme.matchAll(/npm (?:run )?(test|demo|bench|check|fix)\b/g)].flatMap(
      ([, name]) => name ?? [],
    );
    const scripts = Object.keys(manifest.scripts);
    assert.ok(commands.length > 0);
    assert.deepEqual(
      commands.filter((name) => !scripts.includes(name)),
      [],
    );
  });

  test('has a reference page that lists every entry point', () => {
    const page = readRepositoryFile('docs/reference/entry-points.md');
    const listed = [...page.matchAll(/^\| `(zlayer-consensus[\w/-]*)` \|/gm)].map(([, name]) => name);
    assert.deepEqual(listed.toSorted(), ENTRY_POINTS.map(({ name }) => name).toSorted());
  });

  test('names the lowest Node.js that the package supports', () => {
    assert.match(
      readme,
      new RegExp(`Node\\.js ${manifest.engines.node.replace('>=', '').replace('.', '\\.')} or newer`),
    );
  });
});
