/**
 * `zlayer-sqlite/drizzle`: a driver for [Drizzle](https://orm.drizzle.team).
 *
 * ```ts
 * await migrate(database, { migrationsFolder: 'drizzle' });
 * const db = drizzle(database, { schema });
 * ```
 */
import type { DrizzleConfig } from 'drizzle-orm';
import type { MigrationConfig } from 'drizzle-orm/migrator';
import type { AsyncRemoteCallback, SqliteRemoteDatabase } from 'drizzle-orm/sqlite-proxy';
import { drizzle as connect } from 'drizzle-orm/sqlite-proxy';
import { migrate as migrateWith } from 'drizzle-orm/sqlite-proxy/migrator';
import type { Database } from '../database/database.ts';
import { leaveOutForeignKeys } from '../database/migrations.ts';
import type { StatementResult } from '../sql/connection.ts';
import type { SqlValue } from '../sql/sql.ts';
import { copySql } from '../sql/sql.ts';
import type { OrmOptions } from './session.ts';
import { Session } from './session.ts';

export type { OrmOptions } from './session.ts';

type Method = Parameters<AsyncRemoteCallback>[2];

/** How long migrations may take, ms. */
const MIGRATION_MS = 600_000;

/** Results of `db.run` have `changes` and `lastInsertRowid`. A `batch` is one transaction. */
export function drizzle<Schema extends Record<string, unknown> = Record<string, never>>(
  database: Database,
  config: DrizzleConfig<Schema> & OrmOptions = {},
): SqliteRemoteDatabase<Schema> {
  const open = (): SqliteRemoteDatabase<Schema> => {
    const session = new Session(database, config);
    return connect(
      async (text, values, method) => toRemote(await session.execute(text, values), method),
      async (batch) => {
        const copies = batch.map(({ sql: text, params: values, method }) => ({
          query: copySql({ text, values, readsBigInts: false }),
          method,
        }));
        return await database.transaction((transaction) =>
          copies.map(({ query, method }) => toRemote(transaction.execute(query), method)),
        );
      },
      config,
    );
  };
  const db = open();
  // In a session of its own, so that other queries are not taken for parts of it.
  db.transaction = (run, options) => open().transaction(run, options);
  return db;
}

/** As Drizzle's own, once in the cluster: all nodes may call it at the same time. */
export async function migrate(database: Database, config: MigrationConfig): Promise<void> {
  await database.transactionAsync(
    async (transaction) => {
      const db = connect(async (text, values, method) =>
        toRemote(transaction.execute({ text, values, readsBigInts: false }), method),
      );
      const run = async (texts: readonly string[]): Promise<void> => {
        for (const text of texts) {
          transaction.exec(leaveOutForeignKeys(text));
        }
      };
      await migrateWith(db, run, config);
    },
    { limitMs: MIGRATION_MS, timeoutMs: MIGRATION_MS, enforcesForeignKeys: false },
  );
}

/** Drizzle wants rows as arrays, and for `get` the first one alone. */
function toRemote({ rows, changes }: StatementResult, method: Method): { rows: SqlValue[] | SqlValue[][] } {
  // A cast: without a row there is `undefined`, which the type does not tell.
  return { ...changes, rows: method === 'get' ? (rows[0] as SqlValue[]) : rows };
}
