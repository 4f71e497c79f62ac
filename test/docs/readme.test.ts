import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import manifest from '../../package.json' with { type: 'json' };
import { LIBRARY, publishedWorkspaces } from '../../tools/package/workspaces.ts';
import { ENTRY_POINTS } from './entry-points.ts';
import { findCodeBlocks, findSections, readRepositoryFile } from './markdown.ts';

const PROGRAM_FILE = 'examples/first-program/first-program.ts';
const MAX_LINES = 130;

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
  test(`has at most ${MAX_LINES} lines`, () => {
    assert.ok(readme.trimEnd().split('\n').length <= MAX_LINES);
  });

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
    const listed = [...page.matchAll(/^\| `(zlayer-(?:consensus|groups)[\w/-]*)` \|/gm)].map(([, name]) => name);
    assert.deepEqual(listed.toSorted(), ENTRY_POINTS.map(({ name }) => name).toSorted());
  });

  test('names the lowest Node.js that the package supports', () => {
    assert.match(
      readme,
      new RegExp(`Node\\.js ${manifest.engines.node.replace('>=', '').replace('.', '\\.')} or newer`),
    );
  });
});

describe('the README of a package', () => {
  const sections = ['Installation', 'Quick start', 'Guarantees', 'When not to use it', 'Maturity'];

  // The library is packed with the README of the repository.
  for (const { folder } of publishedWorkspaces().filter((workspace) => workspace.manifest.name !== LIBRARY)) {
    test(`${folder} has the common sections in order, and at most ${MAX_LINES} lines`, () => {
      const text = readRepositoryFile(`${folder}/README.md`);
      const headings = findSections(text, 2).map(({ heading }) => heading);
      assert.deepEqual(
        headings.filter((heading) => sections.includes(heading)),
        sections,
      );
      assert.ok(text.trimEnd().split('\n').length <= MAX_LINES);
    });
  }
});
