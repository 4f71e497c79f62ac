import assert from 'node:assert/strict';
import { EventEmitter, once } from 'node:events';
import { readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, type TestContext, test } from 'node:test';
import { backupStorage } from 'zlayer-consensus/offline';
import { FileMarkers } from '../../src/copy/file-markers.ts';
import type { Database } from '../../src/database/database.ts';
import { ReplicaFile } from '../../src/file/replica-file.ts';
import type { DatabaseOptions } from '../../src/open-database.ts';
import { Replica } from '../../src/replica/replica.ts';
import { sql } from '../../src/sql/sql.ts';
import { CONFIG, IN_THIS_THREAD, newCluster, SILENT } from '../support/databases.ts';
import { OtherProcess } from '../support/other-process.ts';

const COMPACT_EARLY = { ...CONFIG, snapshotLogsSinceLast: 10, maxInSnapshotLogToKeep: 0 };
const MIGRATIONS = {
  '001': `CREATE TABLE counter (name, count); INSERT INTO counter VALUES ('the ' || 'counter', 2);
    CREATE TABLE ballast AS SELECT zeroblob(2500000)`,
};
const COUNT = sql`UPDATE counter SET count = count + 1`;

const counterOf = (database: Database): Promise<unknown> =>
  database.read((view) => view.get(sql`SELECT * FROM counter`));

async function startThree(t: TestContext, options: Partial<DatabaseOptions> = IN_THIS_THREAD) {
  const open = await newCluster(t, 3, { migrations: MIGRATIONS, ...options });
  const [first, second, third] = await Promise.all([open(1), open(2), open(3)]);
  await counterOf(third);
  return { open, first, second, third, path: join(open.directoryOf(3), 'db') };
}

async function writeUntilCompacted(...databases: readonly Database[]): Promise<void> {
  const index = Math.max(...databases.map(({ position }) => position)) + 10;
  for (const database of databases) {
    while ((await database.node.metrics()).purged.index <= index) {
      await database.run(COUNT);
    }
  }
}

/** As a bad disk would, which leaves no trace in the time of the file. */
function corruptPage(path: string): void {
  const bytes = readFileSync(path);
  bytes.write('THE', bytes.indexOf('the counter'));
  writeFileSync(path, bytes);
  hideTraces(path);
}

function hideTraces(path: string): void {
  const marks = new FileMarkers(path);
  marks.markInUse();
  marks.markClosed();
}

describe('the database file', () => {
  test('is its own snapshot, of which a node that was away gets the pages that differ', async (t) => {
    const { open, first, second, third, path } = await startThree(t, { config: COMPACT_EARLY });
    await third.close();
    await writeUntilCompacted(first, second);
    const logged: { readonly pages?: number; readonly sentPages?: number }[] = [];
    const back = await open(3, { logger: { ...SILENT, info: (fields) => logged.push(fields) } });
    const { pages = 0, sentPages = 0 } = logged.find((fields) => 'sentPages' in fields) ?? {};
    assert.ok(pages > 600 && sentPages > 0 && sentPages < 5, `${sentPages} of ${pages}`);
    await back.run(COUNT);
    assert.deepEqual(await counterOf(back), await counterOf(first));
    await Promise.all([first.close(), back.close()]);
    const directory = open.directoryOf(1);
    assert.ok(readFileSync(path).equals(readFileSync(join(directory, 'db'))));
    const snapshots = join(directory, 'snapshots');
    assert.ok(readdirSync(snapshots).every((name) => statSync(join(snapshots, name)).size < 10_000));
    await assert.rejects(backupStorage({ directory, file: join(directory, 'backup') }), /zlayer-sqlite backup/);
  });

  test('is fetched again if it was removed, or written into while the node was down', async (t) => {
    const { open, first, third, path } = await startThree(t, { ...IN_THIS_THREAD, config: COMPACT_EARLY });
    await writeUntilCompacted(third);
    await third.close();
    rmSync(path);
    const back = await open(3);
    assert.deepEqual(await counterOf(back), await counterOf(first));
    await back.close();
    const other = new OtherProcess(t, path);
    assert.equal((await other.run('DELETE FROM counter')).error, null);
    await other.end();
    assert.deepEqual(await counterOf(await open(3)), await counterOf(first));
  });

  test('is replaced when another program could write into it, also if no other node writes', async (t) => {
    const { promise: isReplaced, resolve } = Promise.withResolvers<void>();
    const info = (fields: object): unknown => 'sentPages' in fields && resolve();
    const { first, third, path } = await startThree(t, { ...IN_THIS_THREAD, logger: { ...SILENT, info } });
    const other = new OtherProcess(t, path);
    await other.run('SELECT * FROM counter');
    // This costs the process its locks.
    readFileSync(`${path}-shm`);
    assert.equal((await other.run('DELETE FROM counter')).error, null);
    await other.end();
    const assertForeignWrite = (error: { readonly code: string }): void => assert.equal(error.code, 'FOREIGN_WRITE');
    await third.run(COUNT).catch(assertForeignWrite);
    await isReplaced;
    await third.run(COUNT);
    assert.deepEqual(await counterOf(third), await counterOf(first));
  });

  test('that is known to be corrupt is not used after a restart, until there is a copy', async (t) => {
    const { open, first, second, third, path } = await startThree(t);
    const other = new OtherProcess(t, path);
    await other.run('SELECT * FROM counter');
    const expected = await counterOf(first);
    const { promise: isNoticed, resolve } = Promise.withResolvers<void>();
    await third.close();
    const back = await open(3, { logger: { ...SILENT, warn: (_fields, text) => /gets none/.test(text) && resolve() } });
    // This costs the process its locks. The copy can't be installed as long as the other program has the file open.
    readFileSync(`${path}-shm`);
    assert.equal((await other.run('DELETE FROM counter')).error, null);
    await back.run(COUNT).catch(() => undefined);
    await isNoticed;
    await Promise.all([first.close(), second.close(), back.close()]);
    await other.end();
    await assert.rejects(open(3), { code: 'STORAGE', message: /differs from the database of the other nodes/ });
    await Promise.all([open(1), open(2)]);
    assert.deepEqual(await counterOf(await open(3)), expected);
  });

  test('that could not be compared at one start is compared at the next', async (t) => {
    const { open, first, second, third, path } = await startThree(t);
    const expected = await counterOf(first);
    await Promise.all([first.close(), second.close(), third.close()]);
    const other = new OtherProcess(t, path);
    await other.run('DELETE FROM counter');
    await other.end();
    const controller = new AbortController();
    // The last step of a start that finds no other node is to wait for a leader.
    const warn = (_fields: object, text: string): unknown =>
      /used as it is/.test(text) && setImmediate(() => controller.abort());
    await assert.rejects(open(3, { logger: { ...SILENT, warn }, signal: controller.signal }));
    await Promise.all([open(1), open(2)]);
    assert.deepEqual(await counterOf(await open(3)), expected);
  });

  test('is replaced when a page is not what a majority has, and the node goes on', async (t) => {
    const { open, first, third, path } = await startThree(t);
    await third.close();
    corruptPage(path);
    const back = await open(3);
    assert.notDeepEqual(await counterOf(back), await counterOf(first));
    await first.run(COUNT);
    assert.deepEqual(await counterOf(back), await counterOf(first));
    await back.run(COUNT);
  });

  test('of a damaged node that has written is not copied by the others', async (t) => {
    const events = new EventEmitter();
    const warn = (_fields: object, message: string): unknown => /no majority/.test(message) && events.emit('rejected');
    const { open, first, third, path } = await startThree(t, { ...IN_THIS_THREAD, logger: { ...SILENT, warn } });
    await third.close();
    corruptPage(path);
    const isRejected = once(events, 'rejected');
    const back = await open(3);
    await back.run(COUNT);
    await isRejected;
    assert.equal(first.get(sql`SELECT name FROM counter`)?.['name'], 'the counter');
    // So that a restart does not skip the entry.
    assert.ok(first.position < back.position);
  });

  test('may be ahead of the log after a copy, also across a restart, and otherwise never', async (t) => {
    const { open, first, third, path } = await startThree(t);
    await third.close();
    await first.run(COUNT);
    await first.run(COUNT);
    await first.backup(path);
    hideTraces(path);
    await assert.rejects(open(3), { code: 'CORRUPTION' });
    new FileMarkers(path).markAhead();
    const back = await open(3);
    await back.run(COUNT);
    assert.deepEqual(await counterOf(back), await counterOf(first));
  });

  test('loses a group that the log never got before anybody reads it', async (t) => {
    const { open, first, third, path } = await startThree(t);
    await third.close();
    const file = ReplicaFile.open(path);
    const replica = Replica.open(file);
    replica.execute([(writer) => writer.exec('DELETE FROM counter')], replica.position.appliedBefore ?? Buffer.of());
    file.confirm();
    file.close();
    hideTraces(path);
    assert.deepEqual(await counterOf(await open(3)), await counterOf(first));
  });
});
