/** A node whose application blocks forever inside an async transaction, when it receives a message. */
import { openDatabase } from '../../src/open-database.ts';
import { sql } from '../../src/sql/sql.ts';

process.on('disconnect', () => process.exit());

const database = await openDatabase(JSON.parse(process.argv[2] ?? ''));
process.once('message', async () => {
  const transaction = await database.begin({ limitMs: 3_600_000, timeoutMs: 120_000 });
  transaction.run(sql`INSERT INTO item (text) VALUES ('uncommitted')`);
  // The wait is bounded only so that the process cannot outlive a test run that was killed.
  process.send?.('holding', () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 300_000));
});
process.send?.('open');
