/**
 * Three hosts that report the rows of each tenant on each host, and then every row that they insert, until they are
 * killed. The writers pause, so that a kill finds databases that are awake, waking and hibernating.
 */
import { join } from 'node:path';
import { startHost } from 'zlayer-groups';
import { sql } from '../../src/index.ts';
import { pause } from '../../src/system/pause.ts';
import { sqliteKind } from '../../src/tenant/sqlite-kind.ts';
import { SILENT } from '../support/databases.ts';
import { CONFIG, MIGRATIONS } from './support.ts';

process.on('disconnect', () => process.exit());
const [root = '', ...peers] = process.argv.slice(2);
const common = {
  peers,
  kinds: { shop: sqliteKind({ migrations: MIGRATIONS, localReads: true }) },
  hibernateAfterMs: 5,
  config: { ...CONFIG, snapshotLogsSinceLast: 10, maxInSnapshotLogToKeep: 0 },
  logger: SILENT,
};
const hosts = await Promise.all(
  peers.map((address, index) => startHost({ ...common, id: index + 1, address, directory: join(root, `${index}`) })),
);
const tenants = await Promise.all(
  ['a', 'b', 'c'].map(async (name) => ({
    name,
    databases: await Promise.all(hosts.map((host) => host.open('shop', name))),
  })),
);
const TOTALS = sql`SELECT count(*) AS count, coalesce(max(id), 0) AS max FROM item`;
process.send?.(
  tenants.flatMap(({ name, databases }) => databases.map((each) => [name, ...Object.values(each.get(TOTALS) ?? {})])),
);

await Promise.all(
  tenants.map(async ({ name, databases }, index) => {
    for (;;) {
      for (const database of databases) {
        const inserted = await database.run(sql`INSERT INTO item (text) VALUES ('a')`).catch((error) => {
          // The file was replaced by a copy while the transaction was in flight.
          return error.code === 'INDETERMINATE' ? null : Promise.reject(error);
        });
        if (inserted !== null) {
          process.send?.([name, inserted.lastInsertRowid]);
        }
      }
      await pause(30 * index);
    }
  }),
);
