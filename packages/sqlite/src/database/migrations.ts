/** Schema migrations. Each runs once per cluster, on whichever node reaches it first, after it has confirmed its file. */

import { createHash } from 'node:crypto';
import { ConsensusError, type Logger } from 'zlayer-consensus';
import { type Rule, rule } from 'zlayer-consensus/toolkit';
import { type ScrubTarget, scrubFile } from '../file/scrub.ts';
import type { DatabaseNode } from '../node/thread/database-node.ts';
import type { SqliteStateMachine } from '../replica/state-machine/sqlite-state-machine.ts';
import { Connection } from '../sql/connection.ts';
import { isClusterError, isCorruption } from '../sql/errors.ts';
import { sql } from '../sql/sql.ts';
import { View } from '../sql/view.ts';
import { type Migrations, readMigrations, UP_FILE, upMigrationsOf, upSectionsOf } from './migration-files.ts';
import { checkForeignKeys, runMigrationScript, runTransaction, type Transaction } from './transaction.ts';

/** The options `migrations` and `migrationsBaseline`, after they have been read and checked. */
export interface MigrationPlan {
  readonly migrations: Migrations;
  readonly baseline?: string | undefined;
}

/** The value of `migrationsBaseline` for existing tables that have none of the migrations. */
const NO_BASELINE = 'none';
/** This row of `zlayer_migration` shows that the other rows account for the existing tables: see `adoptTables`. */
const ADOPTED = 'zlayer:baseline';

/** The rule for the option `migrations`. */
export const MIGRATIONS: Rule<Migrations | string> = rule(
  'a directory, or an object of migrations by name',
  (value) => (typeof value === 'string' && value !== '') || (typeof value === 'object' && value !== null),
);

const CREATE = sql`CREATE TABLE IF NOT EXISTS zlayer_migration (name TEXT PRIMARY KEY, text TEXT NOT NULL)`;

/** One day. Indexing a large table is slow, and the cluster may still be forming. */
export const START_TIMEOUT_MS: number = 24 * 3600 * 1000;

/** @throws TypeError if the baseline names no migration; the errors of `readMigrations` */
export function planMigrations(given: Migrations | string = {}, baseline?: string): MigrationPlan {
  const migrations = typeof given === 'string' ? readMigrations(given) : given;
  const names = upMigrationsOf(migrations).map(([name]) => name);
  if (names.length === 0 && Object.keys(migrations).length > 0) {
    throw new TypeError('the option `migrations` has only down migrations, which are never run');
  }
  if (baseline === undefined || baseline === NO_BASELINE) {
    return { migrations, baseline };
  }
  const found = names.find((name) => [baseline, baseline + UP_FILE, `${baseline}.up`].includes(name));
  if (found === undefined) {
    throw new TypeError(`migrationsBaseline must be '${NO_BASELINE}' or the name of a migration, not '${baseline}'`);
  }
  return { migrations, baseline: found };
}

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
  {
    plan,
    signal,
    logger,
  }: { readonly plan: MigrationPlan; readonly signal: AbortSignal | undefined; readonly logger: Logger },
): Promise<void> {
  const options = { signal, timeoutMs: START_TIMEOUT_MS };
  const readPending = (): Promise<ReturnType<typeof findPending>> =>
    node.read((view) => findPending(view, plan), options);
  const pending = await readPending().catch(async (error: unknown) => {
    // A damaged page can look like a modified migration, and would then keep this node from ever starting its scrub.
    if (isClusterError(error) || signal?.aborted || !(await isDamaged(state, error))) {
      throw error;
    }
    await confirmFile(node, state, signal);
    return await readPending();
  });
  const withheld = View.readOwnTables(state.view, () => findWithheld(state.view, plan));
  if (withheld.length > 0) {
    logger.warn({ migrations: withheld }, describeWithheld(withheld));
  }
  // A file that is refused must be found before the first one runs.
  const scripts = pending.map(([name, text]) => ({ name, text, sections: upSectionsOf(name, text) }));
  for (const { name, text, sections } of scripts) {
    const run = (transaction: Transaction): void => {
      transaction.run(CREATE);
      adoptTables(transaction, plan);
      // Another node may have applied the migration in the meantime.
      if (hasRun(transaction, name, text) || findWithheld(transaction, plan).includes(name)) {
        return;
      }
      runMigrationScript(transaction, sections);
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
 * Decides once per database which migrations its existing tables already have, and records those without running them.
 * Release 0.2.0 ignored `NAME/up.sql`, so another tool may have applied such a file, and only the user can know.
 * @throws TypeError if that needs a baseline, and the database has never been migrated
 */
function adoptTables(transaction: Transaction, plan: MigrationPlan): void {
  const { migrations, baseline } = plan;
  const upFiles = Object.keys(migrations).filter((name) => name.endsWith(UP_FILE));
  const history = upFiles.length > 0 || baseline !== undefined ? readHistory(transaction) : 'adopted';
  if (history === 'unknown' && baseline === undefined) {
    throw new TypeError(describeWithheld(upFiles));
  }
  if (history === 'adopted' || (history === 'recorded' && baseline === undefined)) {
    return;
  }
  if (history !== 'empty' && baseline !== undefined && baseline !== NO_BASELINE) {
    for (const [name, text] of findPending(transaction, plan)) {
      if (name <= baseline && (history === 'unknown' || upFiles.includes(name))) {
        transaction.run(sql`INSERT INTO zlayer_migration VALUES (${name}, ${text})`);
      }
    }
  }
  transaction.run(sql`INSERT INTO zlayer_migration VALUES (${ADOPTED}, ${baseline ?? NO_BASELINE})`);
}

/**
 * What is known about the origin of the application's tables:
 * - `empty`: there are none;
 * - `unknown`: no migration is recorded, as after an import;
 * - `recorded`: migrations are recorded, but the files `NAME/up.sql` may have been ignored;
 * - `adopted`: every migration that is not recorded has yet to run.
 */
function readHistory(view: View): 'empty' | 'unknown' | 'recorded' | 'adopted' {
  const names = hasTable(view, 'zlayer_migration')
    ? view.prepare('SELECT name FROM zlayer_migration').pluck<string>().all()
    : [];
  if (names.some((name) => name === ADOPTED || name.endsWith(UP_FILE))) {
    return 'adopted';
  }
  if (
    view.get(sql`SELECT 1 FROM sqlite_schema WHERE tbl_name NOT GLOB 'zlayer_*' AND tbl_name NOT GLOB 'sqlite_*'`) ===
    undefined
  ) {
    return 'empty';
  }
  return names.length > 0 ? 'recorded' : 'unknown';
}

/** The migrations that a database which has been migrated before starts without, until it is given a baseline. */
function findWithheld(view: View, { migrations, baseline }: MigrationPlan): readonly string[] {
  const upFiles = Object.keys(migrations).filter((name) => name.endsWith(UP_FILE));
  return upFiles.length > 0 && baseline === undefined && readHistory(view) === 'recorded' ? upFiles : [];
}

function describeWithheld(names: readonly string[]): string {
  return (
    `${names[0]}.sql and any other up.sql were not run, because the existing tables may have these migrations ` +
    `already: set migrationsBaseline to the name of the last one that they have, or to '${NO_BASELINE}' to run all`
  );
}

/**
 * Returns the migrations that have yet to run, in order. An imported database may have had some applied by Prisma or
 * Drizzle, which record them by name and by SHA-256 respectively.
 */
export function findPending(view: View, plan: MigrationPlan): readonly (readonly [name: string, text: string])[] {
  return View.readOwnTables(view, () => listPending(view, plan));
}

function listPending(view: View, plan: MigrationPlan): ReturnType<typeof findPending> {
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
  const withheld = findWithheld(view, plan);
  return upMigrationsOf(plan.migrations)
    .filter(([name]) => !withheld.includes(name))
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
