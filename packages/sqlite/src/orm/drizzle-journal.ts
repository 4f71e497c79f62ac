/**
 * Checks what the migrator of Drizzle 0.45 is about to do. It runs the entries of its journal whose `when` is higher than
 * all recorded ones, and silently skips the others.
 */
import { createHash } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { decodeText, isError } from 'zlayer-consensus/toolkit';
import { quoteName } from '../sql/sql.ts';
import { lineEndingProblem, readSqlFile, type SqlFile } from '../sql/sql-source.ts';
import type { Executor } from './session.ts';

export interface JournalEntry extends SqlFile {
  readonly tag: string;
  readonly when: number;
  readonly hash: string;
}

/** A row of Drizzle's table. */
type Recorded = Pick<JournalEntry, 'when' | 'hash'>;

/** @throws TypeError if Drizzle could not read the journal; the file system's error if a file is missing */
export function readJournal(folder: string): JournalEntry[] {
  const path = join(folder, 'meta', '_journal.json');
  const bytes = readFileSync(path);
  decodeText(path, bytes);
  let entries: readonly Pick<JournalEntry, 'tag' | 'when'>[];
  try {
    // Parse it as Drizzle does, which fails on a byte order mark.
    entries = [...JSON.parse(bytes.toString()).entries];
  } catch (cause) {
    const remedy = 'resolve any merge conflict, and save it without a byte order mark';
    throw new TypeError(`${path} is not a valid journal (${isError(cause) && cause.message}): ${remedy}`, { cause });
  }
  return entries.map(({ tag, when }) => {
    const file = readSqlFile(join(folder, `${tag}.sql`));
    return { ...file, tag, when: Number(when), hash: createHash('sha256').update(file.text).digest('hex') };
  });
}

/**
 * Returns the name of the migration for each script that Drizzle will run.
 * @throws TypeError if Drizzle would skip a migration or its lines, or run one that is not UTF-8
 */
export async function checkJournal(
  executor: Executor,
  entries: readonly JournalEntry[],
  table: string,
): Promise<string[]> {
  const { rows } = await executor.execute(`SELECT hash, created_at FROM ${quoteName(table)}`, []);
  const recorded = rows.map(([hash, when]) => ({ hash: String(hash), when: Number(when) }));
  const latest = recorded.reduce((highest, { when }) => Math.max(highest, when), Number.NEGATIVE_INFINITY);
  const applied = findApplied(entries, recorded);
  // The entries before the first recorded one were left out on purpose, when an existing database was adopted.
  const first = entries.findIndex((entry) => applied.has(entry));
  const skipped = entries.find(
    (entry, index) => first >= 0 && index > first && entry.when <= latest && !applied.has(entry),
  );
  if (skipped !== undefined) {
    const { tag, when, hash } = skipped;
    throw new TypeError(
      `no migration was run, because Drizzle would skip ${tag}: its \`when\` is not above ${latest}, which is recorded. ` +
        'If no database has run it, generate it again as the last migration. Otherwise apply its change by hand, unless ' +
        `the tables have it, and run INSERT INTO ${quoteName(table)} (hash, created_at) VALUES ('${hash}', ${when})`,
    );
  }
  return entries
    .filter(({ when }) => when > latest)
    .flatMap(({ tag, text, problem }) => {
      const scripts = text.split('--> statement-breakpoint');
      const reason = problem ?? lineEndingProblem(tag, scripts.join('\n'));
      if (reason !== null) {
        throw new TypeError(`no migration was run, because ${reason}`);
      }
      // The last script of a migration records it.
      return [...scripts, 'record'].map(() => tag);
    });
}

/** Matches each row to one entry. Drizzle permits changes of an applied file, and of its `when`, so either may differ. */
function findApplied(entries: readonly JournalEntry[], rows: readonly Recorded[]): Set<JournalEntry> {
  const applied = new Set<JournalEntry>();
  const keys: readonly ((row: Recorded) => unknown)[] = [
    ({ hash, when }) => `${hash} ${when}`,
    ({ hash }) => hash,
    ({ when }) => when,
  ];
  let unmatched = rows;
  for (const keyOf of keys) {
    const rowsByKey = Map.groupBy(unmatched, keyOf);
    for (const entry of entries.filter((each) => !applied.has(each))) {
      const row = rowsByKey.get(keyOf(entry))?.pop();
      if (row !== undefined) {
        applied.add(entry);
      }
    }
    unmatched = [...rowsByKey.values()].flat();
  }
  return applied;
}
