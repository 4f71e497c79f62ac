/** The procedures of docs/reference/sqlite-history.md. Their statements are read from that page. */
import assert from 'node:assert/strict';
import { findSections, readRepositoryFile } from '../../../../test/docs/markdown.ts';
import type { BaseDatabase } from '../../src/database/database.ts';
import { type Sql, type SqlValue, sql } from '../../src/sql/sql.ts';
import { directoryWith } from './directory-with.ts';

export type Files = Readonly<Record<string, string>>;

const SECTIONS = findSections(readRepositoryFile('docs/reference/sqlite-history.md'), 2);

/** Fails if the guide has no such section. */
export function sectionOf(title: string): string {
  return SECTIONS.find(({ heading }) => heading === title)?.text ?? assert.fail(`the guide has no section "${title}"`);
}

/** The statements of one case in "Editing the history", with `values` for their placeholders. */
export function statementsOf(label: string, values: Readonly<Record<string, SqlValue>>): readonly Sql[] {
  const rows = sectionOf('Editing the history').split('\n');
  const cell = rows.find((row) => row.startsWith(`| ${label}`))?.split('|')[2] ?? assert.fail(`no case "${label}"`);
  return [...cell.matchAll(/`([^`]+)`/g)].map(([, code = '']) => {
    const strings = code.split(/\$\{\w+\}/);
    const names = [...code.matchAll(/\$\{(\w+)\}/g)].map(([, name = '']) => name);
    return sql(Object.assign(strings, { raw: strings }), ...names.map((name) => values[name] ?? assert.fail(name)));
  });
}

export function changeRow(old: string, name: string, text: string): readonly Sql[] {
  return statementsOf('Change a name or text', { old, name, text });
}

export function forgetRow(old: string): readonly Sql[] {
  return statementsOf('Forget a script', { old });
}

export function addRow(name: string, text: string): readonly Sql[] {
  return statementsOf('Add a migration', { name, text });
}

export function replaceRow(tool: 'Prisma' | 'Drizzle', values: Readonly<Record<string, string>>): readonly Sql[] {
  return statementsOf(`Replace ${tool}'s row`, values);
}

/** Step 2 of "Editing the history". */
export function editHistory(database: BaseDatabase, statements: readonly Sql[]): Promise<void> {
  return database.transaction((transaction) => {
    for (const statement of statements) {
      transaction.run(statement);
    }
  });
}

/** Writes scripts, by name, to a new directory in the layout that "Directories of other tools" names. */
export function convertedDirectory(scripts: Files): string {
  const [, path = assert.fail('no layout')] =
    /to `(NAME\S+)` in a new/.exec(sectionOf('Directories of other tools')) ?? [];
  return directoryWith(
    Object.fromEntries(Object.entries(scripts).map(([name, text]) => [path.replace('NAME', name), text])),
  );
}
