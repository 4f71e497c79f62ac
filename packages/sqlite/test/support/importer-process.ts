/** A node that runs the recipe for leader election: it imports numbered pages while it leads, and reports each. */
import { setTimeout } from 'node:timers/promises';
import { openDatabase, sql } from '../../src/index.ts';
import { CONFIG, SILENT } from './databases.ts';

process.on('disconnect', () => process.exit());
const options = JSON.parse(process.argv[2] ?? '');
const migrations = { '001': 'CREATE TABLE page (number INTEGER PRIMARY KEY, author INTEGER)' };
const database = await openDatabase({ ...options, migrations, config: CONFIG, logger: SILENT, localReads: true });
const COUNT = sql`SELECT count(*) AS count FROM page`;

database.node.whileLeader(async (signal) => {
  while (!signal.aborted) {
    // Not a linearizable read: a task starts only once this node has applied what earlier leaders have committed.
    const number = Number(database.get(COUNT)?.['count']);
    await setTimeout(10, undefined, { signal });
    // The primary key rejects the page of a former leader.
    await database.run(sql`INSERT INTO page VALUES (${number}, ${options.id})`, { signal });
    process.send?.({
      number,
      author: options.id,
      authors: database.all(sql`SELECT author FROM page`).map(({ author }) => author),
    });
  }
});
