/** Schema migrations. Each runs once per cluster, on whichever node reaches it first, after it has confirmed its file. */

import { createHash } from 'node:crypto';
import { readdirSync, readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { ConsensusError } from 'zlayer-consensus';
import { type Rule, rule } from 'zlayer-consensus/toolkit';
import { type ScrubTarget, scrubFile } from '../file/scrub.ts';
import type { DatabaseNode } from '../node/thread/database-node.ts';
import type { SqliteStateMachine } from '../replica/state-machine/sqlite-state-machine.ts';
import { Connection } from '../sql/connection.ts';
import { isClusterError, isCorruption } from '../sql/errors.ts';
import { sql } from '../sql/sql.ts';
import type { View } from '../sql/view.ts';
import { checkForeignKeys, runTransaction, type Transaction } from './transaction.ts';

/**
 * SQL scripts by name. They run in lexicographic order of their names: `{ '001-items': 'CREATE TABLE item (text)' }`.
 */
export interface Migrations {
  readonly [name: string]: string;
}

/** The rule for the option `migrations`. */
export const MIGRATIONS: Rule<Migrations | string> = rule(
  'a directory, or an object of migrations by name',
  (value) => (typeof value === 'string' && value !== '') || (typeof value === 'object' && value !== null),
);

const CREATE = sql`CREATE TABLE IF NOT EXISTS zlayer_migration (name TEXT PRIMARY KEY, text TEXT NOT NULL)`;

/** One day. Indexing a large table is slow, and the cluster may still be forming. */
export const START_TIMEOUT_MS: number = 24 * 3600 * 1000;

const FOREIGN_KEYS = /^\s*PRAGMA\s+(?:defer_)?foreign_keys\s*=\s*\w+\s*;/gim;
/** Matches from a pragma that enables foreign keys up to the next foreign key pragma, or the end of the script. */
const WHILE_ON = /^\s*PRAGMA\s+foreign_keys\s*=\s*(?:on|1|true|yes)\b.*?(?=^\s*PRAGMA\s+foreign_keys|$(?!.))/gims;
const MAY_CASCADE = /\b(?<!\bON\s+)(?:DELETE|UPDATE|REPLACE)\s/i;

/**
 * After a crash, the file may contain a batch that never reached the log, which the application must not read. Writing
 * an empty batch on top of it exposes the mismatch and triggers a repair.
 */
export async function confirmFile(
  node: DatabaseNode,
  state: SqliteStateMachine,
  signal: AbortSignal | undefined,
): Promise<void> {
  const options = { signal, timeoutMs: START_TIMEOUT_MS };
  while (state.condition !== 'valid' && (await node.read(() => state.condition !== 'valid', options))) {
    await state
      .transaction(() => undefined, options)
      .catch((error: unknown) => {
        // INDETERMINATE is the expected outcome when the file is replaced.
        if (!ConsensusError.is(error) || error.code !== 'INDETERMINATE') {
          throw error;
        }
      });
  }
}

/**
 * Runs each pending migration in its own transaction. Applied migrations that are not in `migrations` are ignored,
 * because nodes of the old release may restart during a rolling upgrade.
 *
 * Foreign keys are checked only at the end of each migration. Otherwise `DROP TABLE` would cascade to the rows that
 * reference the table.
 * @throws TypeError if a migration with the same name but different SQL was applied; SQLite's error if a migration
 * fails
 */
export async function migrate(
  node: DatabaseNode,
  state: SqliteStateMachine,
  { migrations, signal }: { readonly migrations: Migrations; readonly signal: AbortSignal | undefined },
): Promise<void> {
  const options = { signal, timeoutMs: START_TIMEOUT_MS };
  const readPending = (): Promise<ReturnType<typeof findPending>> =>
    node.read((view) => findPending(view, migrations), options);
  const pending = await readPending().catch(async (error: unknown) => {
    // A damaged page can look like a modified migration, and would then keep this node from ever starting its scrub.
    if (isClusterError(error) || signal?.aborted || !(await isDamaged(state, error))) {
      throw error;
    }
    await confirmFile(node, state, signal);
    return await readPending();
  });
  for (const [name, text] of pending) {
    const run = (transaction: Transaction): void => {
      // Another node may have applied the migration in the meantime.
      if (hasRun(transaction, name, text)) {
        return;
      }
      transaction.run(CREATE);
      transaction.execFile(stripForeignKeyPragmas(text));
      transaction.run(sql`INSERT INTO zlayer_migration VALUES (${name}, ${text})`);
      checkForeignKeys(transaction, state.view, `migration ${name}`);
    };
    await state.transaction((writer) => runTransaction(Connection.of(writer), run), { ...options, isMigration: true });
  }
}

/** @throws AggregateError, which includes the `symptom` that led here, if the file cannot be verified */
export async function isDamaged(target: ScrubTarget, symptom: unknown): Promise<boolean> {
  try {
    await scrubFile(target);
    return false;
  } catch (error) {
    if (isCorruption(error)) {
      return true;
    }
    throw new AggregateError([symptom, error], `${symptom}; the file could not be verified either: ${error}`);
  }
}

/**
 * Removes the foreign key pragmas with which ORMs surround a table rebuild. They have no effect inside a transaction,
 * and migrations already run with foreign keys disabled.
 * @throws TypeError if the script re-enables foreign keys and then runs a statement that might rely on a cascade
 */
export function stripForeignKeyPragmas(text: string): string {
  if (text.match(WHILE_ON)?.some((part) => MAY_CASCADE.test(part))) {
    throw new TypeError(
      'PRAGMA foreign_keys = ON has no effect in a migration, so a later DELETE, UPDATE or REPLACE would not cascade: ' +
        'move it to the end, and update the referencing rows explicitly',
    );
  }
  return text.replace(FOREIGN_KEYS, '');
}

/**
 * Returns the migrations that have yet to run, in order. An imported database may have had some applied by Prisma or
 * Drizzle, which record them by name and by SHA-256 respectively.
 */
export function findPending(view: View, migrations: Migrations): readonly (readonly [name: string, text: string])[] {
  const read = (table: string, text: string): unknown[] =>
    hasTable(view, table) ? view.prepare(text).pluck().all() : [];
  const names = read(
    '_prisma_migrations',
    'SELECT migration_name FROM _prisma_migrations WHERE finished_at IS NOT NULL AND rolled_back_at IS NULL',
  );
  const hashes = read('__drizzle_migrations', 'SELECT hash FROM __drizzle_migrations');
  // Each row accounts for one migration, because a later one may have the same text.
  const takeHash = (text: string): boolean => {
    const spellings = [text, withLineEnding(text, '\n'), withLineEnding(text, '\r\n')];
    const own: unknown[] = spellings.map((spelling) => createHash('sha256').update(spelling).digest('hex'));
    const index = hashes.findIndex((hash) => own.includes(hash));
    return index >= 0 && hashes.splice(index, 1).length > 0;
  };
  return Object.entries(migrations)
    .sort(([left], [right]) => (left < right ? -1 : 1))
    .filter(([name, text]) => !hasRun(view, name, text) && !names.includes(name) && !takeHash(text));
}

/** Git converts line endings on checkout, so the same migration differs between builds on Windows and on Linux. */
function withLineEnding(text: string, ending: string): string {
  return text.replace(/\r?\n/g, ending);
}

function hasTable(view: View, name: string): boolean {
  return view.get(sql`SELECT 1 FROM sqlite_schema WHERE name = ${name}`) !== undefined;
}

function hasRun(view: View, name: string, text: string): boolean {
  if (!hasTable(view, 'zlayer_migration')) {
    return false;
  }
  const found = view.get<{ text: string }>(sql`SELECT text FROM zlayer_migration WHERE name = ${name}`);
  if (found !== undefined && withLineEnding(found.text, '\n') !== withLineEnding(text, '\n')) {
    throw new TypeError(`migration ${name} was modified after it was applied: revert it and add a new migration`);
  }
  return found !== undefined;
}

/**
 * Reads migrations from a directory. Recognizes `NAME.sql` (Drizzle and most other tools) and `NAME/migration.sql`
 * (Prisma), also through symbolic links, and ignores all other files.
 * @param directory the directory to read
 * @returns the SQL of each migration by name
 * @throws the file system's error if the directory cannot be read, or has a broken link
 */
export function readMigrations(directory: string): Migrations {
  // A Kubernetes volume keeps its files in folders whose names begin with two dots, and links to them.
  const names = readdirSync(directory).filter((name) => !name.startsWith('..'));
  const migrations = names.flatMap((name) => {
    const path = join(directory, name);
    if (statSync(path).isDirectory()) {
      return readdirSync(path).includes('migration.sql') ? [[name, join(path, 'migration.sql')] as const] : [];
    }
    return name.endsWith('.sql') ? [[name.slice(0, -'.sql'.length), path] as const] : [];
  });
  return Object.fromEntries(migrations.map(([name, path]) => [name, readFileSync(path, 'utf8')]));
}
