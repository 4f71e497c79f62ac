/** Starts more writes than its heap could hold while a transaction blocks them, and prints their outcomes. */
import { sql as drizzleSql } from 'drizzle-orm';
import { sql } from '../../src/index.ts';
import { openDatabaseOn } from '../../src/open-database.ts';
import { drizzle } from '../../src/orm/drizzle.ts';
import { CONFIG, SILENT } from './databases.ts';

const [address = '', directory = ''] = process.argv.slice(2);
const database = await openDatabaseOn('application', {
  localReads: true,
  id: 1,
  address,
  peers: [address],
  directory,
  config: { ...CONFIG, proposeTimeoutMs: 600_000 },
  logger: SILENT,
  migrations: { 1: 'CREATE TABLE document (length)' },
});
const db = drizzle(database);
/** Unlike `repeat`, this allocates the whole string on the heap. */
const textOf = (bytes: number): string => JSON.parse(`"${'x'.repeat(bytes)}"`);
const run = (value: string | Uint8Array): Promise<unknown> =>
  database.run(sql`INSERT INTO document VALUES (length(${value}))`);
const outcomeOf = (write: Promise<unknown>): Promise<string> =>
  write.then(
    () => 'OK',
    (error) => String(error.code ?? error.cause?.code),
  );

async function flood(name: string, bytes: number, write: (text: string) => Promise<unknown>): Promise<void> {
  await database.exec('DELETE FROM document');
  const blocker = await database.begin({ limitMs: 600_000 });
  const writes: Promise<string>[] = [];
  for (let sent = 0; sent < 200e6; sent += bytes) {
    writes.push(outcomeOf(write(textOf(bytes))));
    await new Promise(setImmediate);
  }
  // A write of the other size class is admitted. It is a blob, because building so long a text would fill the heap.
  const other = outcomeOf(run(new Uint8Array(bytes > 65_536 ? 100 : 30e6)));
  blocker.rollBack();
  const outcomes = await Promise.all(writes);
  const applied = outcomes.filter((outcome) => outcome === 'OK').length;
  const otherOutcome = await other;
  const unacknowledged = Number(database.get(sql`SELECT count(*) AS count FROM document`)?.['count']) - applied - 1;
  console.log(`${name}: ${[...new Set(outcomes)]}; other ${otherOutcome}; ${unacknowledged} unacknowledged`);
}

await flood('small', 50_000, run);
await flood('run', 4e6, run);
await flood('exec', 4e6, (text) => database.exec(`INSERT INTO document VALUES (length('${text}'))`));
await flood('script', 4e6, (text) =>
  database.exec(`PRAGMA foreign_keys = OFF; INSERT INTO document VALUES (length('${text}'))`),
);
await flood('batch', 4e6, (text) => db.batch([db.run(drizzleSql`INSERT INTO document VALUES (length(${text}))`)]));
await database.close();
