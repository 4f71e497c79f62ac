import assert from 'node:assert/strict';
import { join } from 'node:path';
import { test } from 'node:test';
import { restoreFile } from '../../src/cli/offline/backup-restore.ts';
import { sql } from '../../src/index.ts';
import { IN_THIS_THREAD, newCluster } from '../support/databases.ts';
import { newPath } from '../support/replica.ts';

test("restore and from refuse a node's file while it runs, and accept it once it has stopped", async (t) => {
  const [openSource, openCopy] = [await newCluster(t, 1, IN_THIS_THREAD), await newCluster(t, 1, IN_THIS_THREAD)];
  const source = await openSource(1, { migrations: { 1: 'CREATE TABLE item (id); INSERT INTO item VALUES (7)' } });
  const from = join(openSource.directoryOf(1), 'db');
  const refusal = { code: 'STORAGE', message: /is in use.*may lack acknowledged writes.*zlayer-sqlite backup/ };
  await assert.rejects(restoreFile(from, newPath(t)), refusal);
  await assert.rejects(openCopy(1, { from }), refusal);
  await source.close();
  await restoreFile(from, newPath(t));
  const copy = await openCopy(1, { from, migrations: { 1: 'CREATE TABLE item (id); INSERT INTO item VALUES (7)' } });
  assert.deepEqual(await copy.read(sql`SELECT id FROM item`), [{ id: 7 }]);
});
