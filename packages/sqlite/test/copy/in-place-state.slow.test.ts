import assert from 'node:assert/strict';
import { cpSync, existsSync, readdirSync, readFileSync, renameSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, type TestContext, test } from 'node:test';
import { recoverQuorum } from 'zlayer-consensus/offline';
import type { Database } from '../../src/database/database.ts';
import { createDatabaseFile } from '../../src/file/database-file.ts';
import { ReplicaFile } from '../../src/file/replica-file.ts';
import { FileMarkers } from '../../src/node/copy/file-markers.ts';
import type { DatabaseOptions } from '../../src/open-database.ts';
import { Replica } from '../../src/replica/replica.ts';
import { sql } from '../../src/sql/sql.ts';
import { EVERY_KIND_OF_PAGE, flipBit, hideTraces, PAGE_KINDS } from '../support/damage.ts';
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
    while (database.node.metrics().purged.index <= index) {
      await database.run(COUNT);
    }
  }
}

function corruptPage(path: string): void {
  flipBit(path, (file) => file.indexOf('the counter'));
}

/** A logger whose promise resolves once its node has received a copy. */
function untilCopied(): { readonly logger: typeof SILENT; readonly isCopied: Promise<void> } {
  const { promise, resolve } = Promise.withResolvers<void>();
  return { logger: { ...SILENT, info: (fields) => 'sentPages' in fields && resolve() }, isCopied: promise };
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
    await assert.rejects(open(3), { code: 'STORAGE', message: /is corrupt, and no copy/ });
    await Promise.all([open(1), open(2)]);
    assert.deepEqual(await counterOf(await open(3)), expected);
  });

  test('is rejected without another node if a program has written to it while the node was down', async (t) => {
    const { open, first, second, third, path } = await startThree(t);
    const expected = await counterOf(first);
    await Promise.all([first.close(), second.close(), third.close()]);
    const other = new OtherProcess(t, path);
    await other.run('DELETE FROM counter');
    await other.kill();
    await assert.rejects(open(3), { code: 'STORAGE', message: /is corrupt, and no copy/ });
    await Promise.all([open(1), open(2)]);
    assert.deepEqual(await counterOf(await open(3)), expected);
  });

  test('is replaced without stopping the node if the write of another node meets a damaged page', async (t) => {
    const { open, first, third, path } = await startThree(t);
    await third.close();
    corruptPage(path);
    const back = await open(3);
    assert.notDeepEqual(await counterOf(back), await counterOf(first));
    await first.run(COUNT);
    assert.deepEqual(await counterOf(back), await counterOf(first));
    await back.run(COUNT);
  });

  test('is replaced before a write on a damaged page is proposed, and the write then succeeds', async (t) => {
    const { open, first, third, path } = await startThree(t);
    await third.close();
    corruptPage(path);
    const back = await open(3);
    await back.run(COUNT);
    for (const database of [first, back]) {
      assert.deepEqual({ ...Object(await counterOf(database)) }, { name: 'the counter', count: 3 });
    }
  });

  test('is replaced when SQLite reports corruption, and the verification fails for another reason', async (t) => {
    const { open, third } = await startThree(t);
    await third.close();
    const { logger, isCopied } = untilCopied();
    const back = await open(3, { logger });
    t.mock.method(ReplicaFile.prototype, 'verifyPages', () => assert.fail('EBADMSG'), { times: 1 });
    const failing = back.transaction(() => {
      throw Object.assign(new Error('database disk image is malformed'), { errcode: 11 });
    });
    await assert.rejects(failing, { errcode: 11 });
    await isCopied;
  });

  test('is replaced when SQLite cannot parse a page that a write needs, or the node cannot start with it', async (t) => {
    const { open, first, third, path } = await startThree(t);
    await third.close();
    flipBit(path, (file) => file.indexOf('the counter') - (file.indexOf('the counter') % 4096) + 3);
    const { logger, isCopied } = untilCopied();
    const back = await open(3, { logger });
    await assert.rejects(back.run(COUNT), { errcode: 11 });
    await isCopied;
    assert.deepEqual(await counterOf(back), await counterOf(first));
    await back.close();
    for (const find of [
      () => 0,
      (file: Buffer) => file.indexOf('CREATE TABLE counter'),
      (file: Buffer) => file.indexOf('zeroblob'),
    ]) {
      flipBit(path, find);
      const repaired = await open(3);
      assert.deepEqual(await counterOf(repaired), await counterOf(first));
      await repaired.close();
      assert.ok(!existsSync(`${path}-damaged`));
    }
  });

  test('is repaired by the scrub, whichever kind of page is damaged', async (t) => {
    const migrations = { '001': `${EVERY_KIND_OF_PAGE}; CREATE TABLE counter (count)` };
    const { open, third, path } = await startThree(t, { ...IN_THIS_THREAD, migrations });
    await third.close();
    const intact = readFileSync(path);
    for (const [name, { find }] of Object.entries(PAGE_KINDS)) {
      flipBit(path, find);
      const { logger, isCopied } = untilCopied();
      const back = await open(3, { logger, scrubIntervalMs: 1 });
      await isCopied;
      await counterOf(back);
      await back.close();
      assert.ok(readFileSync(path).equals(intact), name);
    }
  });

  test('is not copied from a damaged donor, which is repaired too', async (t) => {
    const { open, first, second, third, path } = await startThree(t, { ...IN_THIS_THREAD, config: COMPACT_EARLY });
    await writeUntilCompacted(first, second, third);
    const expected = await counterOf(first);
    await Promise.all([first.close(), second.close(), third.close()]);
    rmSync(path);
    corruptPage(join(open.directoryOf(1), 'db'));
    const { logger, isCopied } = untilCopied();
    const [donor] = await Promise.all([open(1, { logger }), open(2)]);
    assert.deepEqual(await counterOf(await open(3)), expected);
    // The other donor may have responded first.
    await donor.backup(`${path}.backup`).catch((error) => assert.equal(error.code, 'DIVERGED'));
    await isCopied;
    assert.deepEqual(await counterOf(donor), expected);
  });

  test('is kept, and stops its node, if it is damaged and is the only copy', async (t) => {
    t.after(() => {
      process.exitCode = undefined;
    });
    const open = await newCluster(t, 1, { ...IN_THIS_THREAD, migrations: MIGRATIONS });
    await (await open(1)).close();
    const path = join(open.directoryOf(1), 'db');
    corruptPage(path);
    const damaged = readFileSync(path);
    const database = await open(1);
    await assert.rejects(database.run(COUNT));
    await database.close();
    await assert.rejects(open(1), { code: 'STORAGE', message: /is corrupt, and no copy/ });
    assert.ok(readFileSync(path).equals(damaged));
  });

  test('is kept under its name if SQLite cannot open it and no copy is available', async (t) => {
    const { open, first, second, third, path } = await startThree(t);
    const expected = await counterOf(third);
    await Promise.all([first.close(), second.close(), third.close()]);
    flipBit(path, () => 0);
    const damaged = readFileSync(path);
    for (const isKilled of [false, true]) {
      if (isKilled) {
        renameSync(path, `${path}-damaged`);
        createDatabaseFile(path);
        writeFileSync(`${path}-wal`, '');
      }
      await assert.rejects(open(3, { config: { ...CONFIG, rpcTimeoutMs: 100 } }), {
        code: 'STORAGE',
        message: /no copy/,
      });
      assert.ok(readFileSync(path).equals(damaged));
    }
    await Promise.all([open(1), open(2)]);
    assert.deepEqual(await counterOf(await open(3)), expected);
  });

  test('is not replaced by that of the old cluster in a copied directory whose quorum was recovered', async (t) => {
    const { open, first, second, third } = await startThree(t);
    const expected = await counterOf(third);
    await third.close();
    const directory = open.directoryOf(4);
    cpSync(open.directoryOf(3), directory, { recursive: true });
    await first.run(COUNT);
    await recoverQuorum({ directory, nodeId: 3 });
    await assert.rejects(open(3, { directory }), { code: 'IDENTITY' });
    await Promise.all([first.close(), second.close()]);
    const recovered = await open(3, { directory });
    assert.deepEqual(await counterOf(recovered), expected);
    await recovered.run(COUNT);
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
