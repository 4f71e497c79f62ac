import assert from 'node:assert/strict';
import { test } from 'node:test';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { skipUnless } from '../../../test/support/programs.ts';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { ClusterTime } from '../../consensus/src/cluster/cluster-time.ts';
import type { BaseDatabase } from '../src/database/database.ts';
import { sql } from '../src/index.ts';
import { openDatabaseOn } from '../src/open-database.ts';
import { CONFIG, openAlone, SILENT } from './support/databases.ts';
import { extractRelease, hasCommit } from './support/earlier-release.ts';
import { MIGRATIONS, Shops, textsOf } from './tenant/support.ts';

const RELEASE_0_9_0 = '1eadabb6';
const OTHER_VALUES = /already used with other values/;

function insert(database: BaseDatabase, id: string, text: string = id): Promise<unknown> {
  return database.run(sql`INSERT INTO item (text) VALUES (${text})`, { id });
}

async function checkYoungId(database: BaseDatabase): Promise<void> {
  const first = await insert(database, 'first');
  // This stands for 100,000 further keys.
  await database.run(sql`INSERT INTO zlayer_done (number, id, result) VALUES (100001, 'latest', x'')`);
  await insert(database, 'second');
  assert.deepEqual(await insert(database, 'first'), first);
  await assert.rejects(insert(database, 'first', 'other'), OTHER_VALUES);
  assert.deepEqual(await database.read(textsOf), ['first', 'second']);
}

test("an id is dated and expired by the cluster's time, and not by a clock that is ahead", async (t) => {
  const clusterMs = Date.parse('2001-06-01');
  t.mock.method(ClusterTime.prototype, 'measure', async () => clusterMs - Date.now());
  const database = await openAlone(t);
  await checkYoungId(database);
  const years = database.all(
    sql`SELECT strftime('%Y', time_s, 'unixepoch') AS year FROM zlayer_done WHERE id = 'first'`,
  );
  assert.deepEqual(years, [{ year: '2001' }]);
});

test('a tenant keeps a young id, and compares its values', async (t) => {
  const shops = await Shops.start(1);
  t.after(() => shops.close());
  await checkYoungId(await shops.open(1, 'acme'));
});

const skip = skipUnless(hasCommit(RELEASE_0_9_0), 'the full git history');

test('recognizes the IDs that 0.9.0 has stored, and stores more', { skip }, async (t) => {
  const old: { openDatabaseOn: typeof openDatabaseOn } = await import(
    `${extractRelease(RELEASE_0_9_0, ['sqlite'])}/sqlite/src/open-database.ts`
  );
  const [peers, directory] = [await freeAddresses(1), temporaryDirectory()];
  const start = async (open: typeof openDatabaseOn): Promise<BaseDatabase> => {
    const node = { id: 1, address: peers[0] ?? '', peers, directory, signal: t.signal };
    const config = { ...CONFIG, proposeTimeoutMs: 60_000 };
    const database = await open('application', { ...node, config, logger: SILENT, migrations: MIGRATIONS });
    t.after(() => database.close());
    return database;
  };
  const earlier = await start(old.openDatabaseOn);
  const before = await insert(earlier, 'before');
  await earlier.close();
  const upgraded = await start(openDatabaseOn);
  const after = await insert(upgraded, 'after');
  assert.deepEqual([await insert(upgraded, 'before'), await insert(upgraded, 'after')], [before, after]);
  await assert.rejects(insert(upgraded, 'after', 'other'), OTHER_VALUES);
  assert.deepEqual(await upgraded.read(textsOf), ['before', 'after']);
});
