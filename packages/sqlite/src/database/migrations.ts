/** Brings the schema of the cluster to what a program needs: each migration runs once, whichever node comes first. */
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { Connection } from '../sql/connection.ts';
import { sql } from '../sql/sql.ts';
import type { SqliteStateMachine } from '../state-machine/sqlite-state-machine.ts';
import type { DatabaseNode } from '../thread/database-node.ts';
import { checkForeignKeys, runTransaction, type Transaction } from './transaction.ts';
import type { View } from './view.ts';

/** The SQL of each migration by its name, in whose order they run: `{ '001-items': 'CREATE TABLE item (text)' }`. */
export interface Migrations {
  readonly [name: string]: string;
}

const CREATE = sql`CREATE TABLE IF NOT EXISTS zlayer_migration (name TEXT PRIMARY KEY, text TEXT NOT NULL)`;
const HAS_TABLE = sql`SELECT 1 FROM sqlite_schema WHERE name = 'zlayer_migration'`;

/** A day: an index of a large table takes its time, and the cluster may have just begun. */
export const START_TIMEOUT_MS: number = 24 * 3600 * 1000;

const FOREIGN_KEYS = /^\s*PRAGMA\s+(?:defer_)?foreign_keys\s*=\s*\w+\s*;/gim;
/** From where they are switched on up to the next switch. */
const WHILE_ON = /^\s*PRAGMA\s+foreign_keys\s*=\s*(?:on|1|true|yes)\b.*?(?=^\s*PRAGMA\s+foreign_keys|$(?!.))/gims;
const MAY_CASCADE = /\b(?<!\bON\s+)(?:DELETE|UPDATE|REPLACE)\s/i;

/**
 * Runs those that the cluster has not run yet, each as a transaction. Others that it has run are left alone: while a new
 * release is brought to one node after the other, nodes of the old one start again, too.
 *
 * Foreign keys are checked at the end of each: otherwise `DROP TABLE` would delete the rows that refer to the table.
 * @throws TypeError when the cluster has run another text under the same name; SQLite's error when one fails
 */
export async function migrate(
  node: DatabaseNode,
  state: SqliteStateMachine,
  { migrations, signal }: { readonly migrations: Migrations; readonly signal: AbortSignal | undefined },
): Promise<void> {
  const options = { signal, timeoutMs: START_TIMEOUT_MS };
  const all = Object.entries(migrations).sort(([left], [right]) => (left < right ? -1 : 1));
  const missing = await node.read((view) => all.filter(([name, text]) => !hasRun(view, name, text)), options);
  for (const [name, text] of missing) {
    const run = (transaction: Transaction): void => {
      // Another node may have been faster.
      if (hasRun(transaction, name, text)) {
        return;
      }
      transaction.run(CREATE);
      transaction.exec(stripForeignKeyPragmas(text));
      transaction.run(sql`INSERT INTO zlayer_migration VALUES (${name}, ${text})`);
      checkForeignKeys(transaction, state.view, `migration ${name}`);
    };
    await state.transaction((writer) => runTransaction(Connection.of(writer), run), { ...options, isMigration: true });
  }
}

/** ORMs switch them off around what makes a table anew. That would do nothing within a transaction, and is not needed. */
export function stripForeignKeyPragmas(text: string): string {
  if (text.match(WHILE_ON)?.some((part) => MAY_CASCADE.test(part))) {
    throw new TypeError(
      'PRAGMA foreign_keys = ON does not hold in a migration, so no DELETE, UPDATE or REPLACE after it would cascade: ' +
        'move it to the end, and change the rows that refer to others by statements of their own',
    );
  }
  return text.replace(FOREIGN_KEYS, '');
}

function hasRun(view: View, name: string, text: string): boolean {
  if (view.get(HAS_TABLE) === undefined) {
    return false;
  }
  const found = view.get<{ text: string }>(sql`SELECT text FROM zlayer_migration WHERE name = ${name}`);
  if (found !== undefined && found.text !== text) {
    throw new TypeError(`migration ${name} was changed after it had run: undo that, and add another one`);
  }
  return found !== undefined;
}

/** Migrations as tools keep them: a file of SQL for each, or a directory with a `migration.sql`. */

/**
 * Reads `NAME.sql`, as Drizzle and most others write it, and `NAME/migration.sql`, as Prisma does; nothing else.
 * @throws the file system's error when the directory is not there
 */
export function readMigrations(directory: string): Migrations {
  const migrations = readdirSync(directory, { withFileTypes: true }).flatMap((entry) => {
    const path = join(directory, entry.name);
    if (entry.isDirectory()) {
      return readdirSync(path).includes('migration.sql') ? [[entry.name, join(path, 'migration.sql')] as const] : [];
    }
    return entry.name.endsWith('.sql') ? [[entry.name.slice(0, -'.sql'.length), path] as const] : [];
  });
  return Object.fromEntries(migrations.map(([name, path]) => [name, readFileSync(path, 'utf8')]));
}
