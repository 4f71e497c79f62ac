/** A schema of the size of a real application, behind Drizzle, for `npm run bench -- sqlite`. */
import { setImmediate } from 'node:timers/promises';
import { eq } from 'drizzle-orm';
import { integer, sqliteTable, text } from 'drizzle-orm/sqlite-core';
import type { Database } from '../../src/index.ts';
import { drizzle } from '../../src/orm/drizzle.ts';

const TABLES = Array.from({ length: 50 }, (_, index) => `wide_${index}`);
const COLUMNS = Array.from({ length: 19 }, (_, index) => `column_${index}`);

function defineTable(name: string) {
  const columns = Object.fromEntries(COLUMNS.map((column) => [column, text()]));
  return sqliteTable(name, { id: integer().primaryKey(), ...columns });
}

/**
 * Creates 50 tables of 20 columns, each with an index and one row. Resolves with a function that reads a row in a
 * read-only transaction. That stays open for a turn of the event loop, so concurrent calls need a connection each.
 */
export async function createWideSchema(database: Database): Promise<() => Promise<unknown>> {
  const definitions = COLUMNS.map((column) => `${column} TEXT NOT NULL DEFAULT 'a value'`).join();
  const scripts = TABLES.map(
    (name) => `CREATE TABLE ${name} (id INTEGER PRIMARY KEY, ${definitions});
      CREATE INDEX ${name}_first ON ${name} (column_0); INSERT INTO ${name} (id) VALUES (1);`,
  );
  await database.exec(scripts.join(''));
  const db = drizzle(database, { schema: Object.fromEntries(TABLES.map((name) => [name, defineTable(name)])) });
  const table = defineTable('wide_0');
  return () =>
    db.transaction(
      async (tx) => {
        await setImmediate();
        return await tx.select().from(table).where(eq(table.id, 1));
      },
      { accessMode: 'read only' },
    );
}
