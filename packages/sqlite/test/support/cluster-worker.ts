/** A `node:cluster` worker that opens a database, inserts a row, and reports the number of rows or the error. */
import { openDatabase, sql } from '../../src/index.ts';
import { SILENT } from './databases.ts';

try {
  const database = await openDatabase({ ...JSON.parse(process.env['DATABASE_OPTIONS'] ?? ''), logger: SILENT });
  await database.run(sql`INSERT INTO item VALUES ('a')`);
  process.send?.(`rows: ${(await database.read(sql`SELECT * FROM item`)).length}`);
} catch (error) {
  process.send?.(String(error));
}
