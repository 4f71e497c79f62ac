/** Positions that applications remember keep increasing, so that a watch that resumes misses no change. */
import assert from 'node:assert/strict';
import { cp } from 'node:fs/promises';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { recoverQuorum } from 'zlayer-consensus/offline';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { until } from '../../../test/support/until.ts';
import { restoreFile } from '../src/cli/offline/backup-restore.ts';
import type { Database } from '../src/database/database.ts';
import { sql } from '../src/sql/sql.ts';
import { CONFIG, IN_THIS_THREAD, newCluster, openAlone } from './support/databases.ts';
import { newPath } from './support/replica.ts';

const OPTIONS = { ...IN_THIS_THREAD, migrations: { '001': 'CREATE TABLE item (id INTEGER PRIMARY KEY, text TEXT)' } };
const INSERT = sql`INSERT INTO item (text) VALUES ('a')`;

/** Makes writes that a recovery loses, and returns the position after them. */
async function writeOn(database: Database): Promise<number> {
  for (let count = 0; count < 15; count += 1) {
    await database.run(INSERT);
  }
  return database.position;
}

async function assertContinues(database: Database, oldPosition: number): Promise<void> {
  assert.ok(database.position > oldPosition, `${database.position} after ${oldPosition}`);
  const changes = database.watch(['item'], { from: oldPosition });
  assert.deepEqual((await changes.next()).value?.tables, ['item']);
  await database.run(INSERT);
  const { position } = database;
  assert.deepEqual((await changes.next()).value, { tables: ['item'], position });
  for (const atLeast of [oldPosition, position]) {
    await database.read(() => undefined, { consistency: { atLeast } });
  }
  const early = database.read(() => undefined, { consistency: { atLeast: position + 100 }, timeoutMs: 20 });
  await assert.rejects(early, { code: 'TIMEOUT' });
}

async function backUp(t: TestContext, database: Database): Promise<string> {
  const path = newPath(t);
  await database.backup(path);
  return path;
}

test('positions increase when one backup is restored, and then imported again', async (t) => {
  const original = await openAlone(t);
  const backup = await backUp(t, original);
  const lostPosition = await writeOn(original);
  const open = await newCluster(t, 1, OPTIONS);
  await restoreFile(backup, open.directoryOf(1));
  const restored = await open(1);
  await assertContinues(restored, lostPosition);
  const lastPosition = await writeOn(restored);
  await assertContinues(await openAlone(t, { from: backup }), lastPosition);
  await assertContinues(await openAlone(t, { from: await backUp(t, restored) }), lastPosition);
});

test('a restore and an import refuse a clock that is earlier than the backup, unless the position is given', async (t) => {
  const original = await openAlone(t);
  await writeOn(original);
  const backup = await backUp(t, original);
  await original.close();
  const open = await newCluster(t, 1, OPTIONS);
  const now = Date.now;
  t.mock.method(Date, 'now', () => now() - 3_600_000);
  const refusal = { message: /the clock shows .*zlayer-sqlite restore --bump-index/ };
  await assert.rejects(restoreFile(backup, open.directoryOf(1)), refusal);
  await assert.rejects(openAlone(t, { from: backup }), refusal);
  await assert.rejects(restoreFile(backup, open.directoryOf(1), 1), /must be above/);
  const bumpIndex = now() * 1000;
  await restoreFile(backup, open.directoryOf(1), bumpIndex);
  await assertContinues(await open(1), bumpIndex);
});

test('a database whose cluster was superseded rejects writes and reads on every node', async (t) => {
  const open = await newCluster(t, 3, OPTIONS);
  const all = await Promise.all([open(1), open(2), open(3)]);
  await all[2].run(INSERT);
  await Promise.all(all.map((database) => database.close()));
  await recoverQuorum({ directory: open.directoryOf(3), nodeId: 3 });
  await (await open(3)).run(INSERT);
  const superseded = { code: 'PEER_REFUSED', reason: 'superseded' };
  for (const database of await Promise.all([open(1), open(2)])) {
    await until(() => database.node.health().reasons.some(({ code }) => code === 'SUPERSEDED'));
    await assert.rejects(database.run(INSERT), superseded);
    await assert.rejects(database.read(Boolean), superseded);
  }
});

test('positions of an imported database are the same on all nodes, and increase across recover-quorum', async (t) => {
  const from = await backUp(t, await openAlone(t));
  const config = { ...CONFIG, snapshotLogsSinceLast: 10, maxInSnapshotLogToKeep: 0 };
  const open = await newCluster(t, 3, { ...OPTIONS, config, from });
  const [first, second, third] = await Promise.all([open(1), open(2), open(3)]);
  const atLeast = await writeOn(first);
  assert.equal(await third.read((view) => view.all(sql`SELECT * FROM item`).length, { consistency: { atLeast } }), 15);
  await third.close();
  const lostPosition = await writeOn(first);
  await Promise.all([first.close(), second.close()]);
  await recoverQuorum({ directory: open.directoryOf(3), nodeId: 3 });
  const recovered = await open(3);
  await assertContinues(recovered, lostPosition);
  const { position } = recovered;
  await recovered.close();
  const restarted = await open(3);
  assert.ok(restarted.position >= position);
  assert.equal(restarted.all(sql`SELECT * FROM item`).length, 16);
  await assertContinues(await openAlone(t, { from: await backUp(t, restarted) }), restarted.position);
});

test('positions increase when a copy of a stopped directory is recovered', async (t) => {
  const open = await newCluster(t, 1, OPTIONS);
  const directory = join(open.directoryOf(1), '..', 'copy');
  await (await open(1)).close();
  await cp(open.directoryOf(1), directory, { recursive: true });
  const original = await open(1);
  const lostPosition = await writeOn(original);
  await original.close();
  const [address = ''] = await freeAddresses(1);
  await recoverQuorum({ directory, nodeId: 1, address });
  await assertContinues(await open(1, { directory, address, peers: [address] }), lostPosition);
});
