import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import manifest from '../../package.json' with { type: 'json' };
import { publishedWorkspaces } from '../../tools/package/workspaces.ts';
import { findCodeBlocks, readRepositoryFile } from './markdown.ts';

const PROGRAM_FILE = 'examples/first-program/first-program.ts';

const readme = readRepositoryFile('README.md');
const program = findCodeBlocks(readme).find(({ language }) => language === 'ts')?.code ?? '';

describe('the program of the README', () => {
  test(`is the one that is compiled as ${PROGRAM_FILE}`, () => {
    assert.equal(program, readRepositoryFile(PROGRAM_FILE));
  });
});

describe('the README', () => {
  test('shows the status and the two commands in its first 40 lines, and the installation before the program', () => {
    const firstLines = readme.split('\n').slice(0, 40).join('\n');
    assert.match(firstLines, /Status: .*npm run demo.*npm test/s);
    const [, installation, third] = findCodeBlocks(readme);
    assert.match(installation?.code ?? '', /^npm config set allow-git=root --location=project\nnpm install /);
    assert.equal(third?.code, program);
  });

  test("shows how to create a project, and the way to the crate's Quick Start, before its first section", () => {
    const [firstScreen = ''] = readme.split('\n## ');
    assert.match(firstScreen, /^npm run create -- /m);
    assert.match(firstScreen, /\[Quick Start[^\]]*\]\(#the-api-of-the-rust-crate\)/);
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
    const page = readRepositoryFile('docs/reference/platforms.md');
    const listed = page.match(/^\| `zlayer-[^|]+/gm)?.flatMap((cell) => cell.match(/zlayer-[\w/-]+/g) ?? []);
    const exported = publishedWorkspaces()
      .map(({ folder }) => JSON.parse(readRepositoryFile(`${folder}/package.json`)))
      .flatMap(({ name, exports }) => Object.keys(exports).map((key) => key.replace('.', name)))
      .filter((name) => !/\/(extension|toolkit|test-support|store|package\.json)$/.test(name));
    assert.deepEqual(listed?.toSorted(), exported.toSorted());
  });

  test('names the lowest Node.js that the package supports', () => {
    assert.match(
      readme,
      new RegExp(`Node\\.js ${manifest.engines.node.replace('>=', '').replace('.', '\\.')} or newer`),
    );
  });
});
