/** The links from the names of commands to their help, on the documentation site. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { helpSections, linkCommands, linkRowsAndSections } from '../../site/src/command-help.ts';
import { readHelpTexts } from './help.ts';
import { findAnchors, findLinks, readRepositoryFile } from './markdown.ts';

const NAMES = ['tool', 'tool verify', 'tool timers', 'tool timers list', 'db', 'db verify', 'db history'];
const HELPS = new Map(NAMES.map((name) => [name, `Usage: ${name}\n`]));

describe('the help on the site', () => {
  test('leads from each program to all its commands', () => {
    const sections = helpSections(HELPS);
    const commands = ['tool-verify', 'tool-timers', 'tool-timers-list', 'db-verify', 'db-history'];
    assert.deepEqual(
      findLinks(sections),
      commands.map((anchor) => `#${anchor}`),
    );
    assert.deepEqual(findAnchors(sections), new Set(['help-of-tool', 'help-of-db', ...commands]));
  });

  test('is linked from the rows of a table, for the program that has all of them', () => {
    const linksOf = (...cells: string[]): readonly string[] => {
      const table = `| command |\n|---|\n${cells.map((cell) => `| ${cell} |\n`).join('')}`;
      return findLinks(linkRowsAndSections(table, HELPS));
    };
    assert.deepEqual(linksOf('[`verify`](#verify)', '`timers list`'), ['#verify', '#tool-verify', '#tool-timers-list']);
    assert.deepEqual(linksOf('`verify FILE...`', '`history --json`'), ['#db-verify', '#db-history']);
    assert.deepEqual(linksOf('`verify`', '64'), []);
  });

  test('is linked from a section that is named after commands', () => {
    const page = '## verify and timers\n\nText.\n\n## Exit codes\n';
    assert.deepEqual(findLinks(linkRowsAndSections(page, HELPS)), ['#tool-verify', '#tool-timers']);
  });

  test('is linked from a command in inline code', () => {
    const page = 'Run `tool timers list --json`, `db\nverify` or `db --help`.';
    assert.deepEqual(findLinks(linkCommands(page, HELPS, '/cli')), [
      '/cli#tool-timers-list',
      '/cli#db-verify',
      '/cli#help-of-db',
    ]);
  });

  test('is not linked from a package name, a heading, a link or a code block', () => {
    const page = '## `db verify`\n\n`db` has [the `db verify`\ncommand](x.md).\n\n```sh\necho `db verify`\n```\n';
    assert.equal(linkCommands(page, HELPS, '/cli'), page);
  });

  test('is linked from the row of each command of zlayer-consensus in docs/reference/cli.md', async () => {
    const helps = await readHelpTexts();
    const page = linkRowsAndSections(readRepositoryFile('docs/reference/cli.md'), helps);
    const commands = [...helps.keys()].filter((name) => /^\S+ (groups \S+|(?!groups)\S+)$/.test(name));
    const unlinked = commands.filter((name) => !page.includes(`[\`--help\`](#${name.replaceAll(' ', '-')}) |`));
    assert.notEqual(commands.length, 0);
    assert.deepEqual(unlinked, []);
  });
});
