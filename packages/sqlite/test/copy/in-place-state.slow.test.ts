import assert from 'node:assert/strict';
import { EventEmitter, once } from 'node:events';
import { readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, type TestContext, test } from 'node:test';
import { backupStorage, inspectStorage } from 'zlayer-consensus/offline';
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

/** Simulates bit rot, which does not change the file's mtime. */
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
  test('serves as its own snapshot, from which a lagging node fetches only the differing pages', async (t) => {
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
    const { clusterId } = (await inspectStorage({ directory })).identity;
    const backup = backupStorage({ directory, file: join(directory, 'backup'), minIndex: 1, clusterId });
    await assert.rejects(backup, /zlayer-sqlite backup/);
  });

  test('is fetched again if it was removed or modified while the node was down', async (t) => {
    const { open, first, third, path } = await startThree(t, { ...IN_THIS_THREAD, config: COMPACT_EARLY });
    await writeUntilCompacted(third);
    await third.close();
    rmSync(path);
    const back = await open(3);
    assert.deepEqual(await counterOf(back), await counterOf(first));
    await back.close();
    const other = new OtherProcess(t, path);
    assert.equal((await other.run('DELETE FROM counter')).error, null);
    await other.kill();
    assert.deepEqual(await counterOf(await open(3)), await counterOf(first));
  });

  test('is replaced after a foreign write, even if no other node writes', async (t) => {
    const { promise: isReplaced, resolve } = Promise.withResolvers<void>();
    const info = (fields: object): unknown => 'sentPages' in fields && resolve();
    const { first, third, path } = await startThree(t, { ...IN_THIS_THREAD, logger: { ...SILENT, info } });
    const other = new OtherProcess(t, path);
    await other.run('SELECT * FROM counter');
    // Closing a descriptor releases this process's POSIX locks.
    readFileSync(`${path}-shm`);
    assert.equal((await other.run('DELETE FROM counter')).error, null);
    await other.kill();
    const assertForeignWrite = (error: { readonly code: string }): void => assert.equal(error.code, 'FOREIGN_WRITE');
    await third.run(COUNT).catch(assertForeignWrite);
    await isReplaced;
    await third.run(COUNT);
    assert.deepEqual(await counterOf(third), await counterOf(first));
  });

  test('is not used after a restart if it is known to be corrupt, until a copy is available', async (t) => {
    const { open, first, second, third, path } = await startThree(t);
    const other = new OtherProcess(t, path);
    await other.run('SELECT * FROM counter');
    const expected = await counterOf(first);
    const { promise: isNoticed, resolve } = Promise.withResolvers<void>();
    await third.close();
    const back = await open(3, {
      logger: { ...SILENT, warn: (_fields, text) => /cannot fetch a copy/.test(text) && resolve() },
    });
    // This releases the process's locks. The copy cannot be installed while the other program has the file open.
    readFileSync(`${path}-shm`);
    assert.equal((await other.run('DELETE FROM counter')).error, null);
    await back.run(COUNT).catch(() => undefined);
    await isNoticed;
    await Promise.all([first.close(), second.close(), back.close()]);
    await other.kill();
    await assert.rejects(open(3), { code: 'STORAGE', message: /differs from the database of the other nodes/ });
    await Promise.all([open(1), open(2)]);
    assert.deepEqual(await counterOf(await open(3)), expected);
  });

  test('is compared at the next start if no other node was available', async (t) => {
    const { open, first, second, third, path } = await startThree(t);
    const expected = await counterOf(first);
    await Promise.all([first.close(), second.close(), third.close()]);
    const other = new OtherProcess(t, path);
    await other.run('DELETE FROM counter');
    await other.kill();
    const controller = new AbortController();
    // After this warning, the start only waits for a leader.
    const warn = (_fields: object, text: string): unknown =>
      /using it unverified/.test(text) && setImmediate(() => controller.abort());
    await assert.rejects(open(3, { logger: { ...SILENT, warn }, signal: controller.signal }));
    await Promise.all([open(1), open(2)]);
    assert.deepEqual(await counterOf(await open(3)), expected);
  });

  test('is replaced without stopping the node if a page differs from that of the majority', async (t) => {
    const { open, first, third, path } = await startThree(t);
    await third.close();
    corruptPage(path);
    const back = await open(3);
    assert.notDeepEqual(await counterOf(back), await counterOf(first));
    await first.run(COUNT);
    assert.deepEqual(await counterOf(back), await counterOf(first));
    await back.run(COUNT);
  });

  test('is not copied from a corrupt node that has written a batch', async (t) => {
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
    // The entry must stay unapplied, or a restart would skip it.
    assert.ok(first.position < back.position);
  });

  test('may be ahead of the log only after a copy, including across a restart', async (t) => {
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

  test('drops a batch that never reached the log before the application can read it', async (t) => {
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
