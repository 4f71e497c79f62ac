import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import type { Database } from '../../src/database/database.ts';
import { SplitBatch } from '../../src/file/batch/large-batch.ts';
import { createDatabaseFile, PAGE_BYTES } from '../../src/file/database-file.ts';
import { lockPageOf } from '../../src/file/page-layout.ts';
import { ReplicaFile } from '../../src/file/replica-file.ts';
import { Replica } from '../../src/replica/replica.ts';
import type { Run } from '../../src/replica/transaction-group.ts';
import { sql } from '../../src/sql/sql.ts';
import { IN_THIS_THREAD, newCluster } from '../support/databases.ts';
import { newPath, readTexts } from '../support/replica.ts';
import { ManualDatabase } from './manual-database.ts';

const NOTHING = new Uint8Array(0);
const create: Run = (writer) => writer.exec('CREATE TABLE item (id INTEGER PRIMARY KEY, text TEXT)');
/** Inserts about 1.5 MB, which needs two parts. */
const FILL = `WITH RECURSIVE number (value) AS (SELECT 1 UNION ALL SELECT value + 1 FROM number WHERE value < 500)
  INSERT INTO item (text) SELECT hex(randomblob(1500)) FROM number`;
const fill: Run = (writer) => writer.exec(FILL);

describe('a batch that is too large for one entry', () => {
  test('is never staged in the lock-byte page, whose contents no checksum covers', (t) => {
    const [path, lockPage] = [newPath(t), lockPageOf(PAGE_BYTES)];
    const firstPages = [-4, -3, -1, 0].map((distance) => {
      const database = { path, pageBytes: PAGE_BYTES, pageCount: lockPage + distance };
      const batch = new SplitBatch([new Uint8Array(3 * PAGE_BYTES)], database);
      batch.close();
      return Buffer.from(batch.reference).readUInt32BE(1) - lockPage;
    });
    assert.deepEqual(firstPages, [-3, 1, 1, 1]);
  });

  test('fails with the error of its parts if several of them fail at once', async (t) => {
    const node = await ManualDatabase.open(newPath(t), []);
    let applying: NodeJS.Immediate | undefined;
    node.propose = (entry) => {
      assert.ok(entry.byteLength < 100_000, 'the part is refused');
      node.append(entry);
      clearImmediate(applying);
      applying = setImmediate(() => node.catchUp());
    };
    await assert.rejects(node.exec('CREATE TABLE item AS SELECT randomblob(4500000)'), /the part is refused/);
    node.propose = () => undefined;
    clearImmediate(applying);
    await node.close();
  });

  test('is replicated while other nodes write concurrently', async (t) => {
    const open = await newCluster(t, 3, IN_THIS_THREAD);
    const migrations = { '001': 'CREATE TABLE item (id INTEGER PRIMARY KEY, text TEXT)' };
    const databases = await Promise.all([1, 2, 3].map((id) => open(id, { migrations })));
    const options = { timeoutMs: 60_000 };
    const writeLarge = async (database: Database): Promise<void> => {
      await database.run({ ...sql`SELECT 1`, text: FILL }, options);
    };
    const writeSmall = async (database: Database): Promise<void> => {
      for (let count = 0; count < 10; count += 1) {
        await database.run(sql`INSERT INTO item (text) VALUES ('a')`, options);
      }
    };
    await Promise.all(databases.flatMap((database) => [writeLarge(database), writeSmall(database)]));
    // Creating this index is also a large batch.
    await databases[1]?.run(sql`CREATE INDEX by_text ON item (text)`, options);
    for (const database of databases) {
      const count = sql`SELECT count(*) AS count, count(DISTINCT text) AS texts FROM item`;
      const found = await database.read((view) => ({ ...view.get(count) }), options);
      assert.deepEqual(found, { count: 1530, texts: 1501 });
      assert.deepEqual({ ...database.get(sql`PRAGMA integrity_check`) }, { integrity_check: 'ok' });
    }
  });

  test('can be a migration or an asynchronous transaction', async (t) => {
    const open = await newCluster(t, 2, IN_THIS_THREAD);
    const migrations = { '001': `CREATE TABLE item (id INTEGER PRIMARY KEY, text TEXT); ${FILL}` };
    const databases = await Promise.all([1, 2].map((id) => open(id, { migrations })));
    await databases[1]?.transactionAsync(async (transaction) => transaction.exec(FILL), { timeoutMs: 60_000 });
    for (const database of databases) {
      const count = await database.read((view) => view.get(sql`SELECT count(*) AS count FROM item`)?.['count']);
      assert.equal(count, 1000);
    }
  });

  test('is not sent if it has left the file before it was encoded', (t) => {
    const path = newPath(t);
    createDatabaseFile(path);
    const file = ReplicaFile.open(path);
    const replica = Replica.open(file);
    replica.run([(writer) => writer.exec('CREATE TABLE large AS SELECT zeroblob(5e6)')], NOTHING);
    replica.stash();
    assert.throws(() => [...replica.split(replica.encode())], { code: 'TIMEOUT' });
    file.close();
  });

  test('is rejected by all nodes and undone by its writer if a part is missing', (t) => {
    const replicas = [newPath(t), newPath(t)].map((path) => {
      createDatabaseFile(path);
      const file = ReplicaFile.open(path);
      return { file, replica: Replica.open(file) };
    });
    const [origin, other] = replicas;
    assert.ok(origin && other);
    const applyAll = (entries: readonly Uint8Array[]): unknown[] =>
      entries.flatMap((entry) => replicas.map(({ replica }) => replica.apply(entry)));
    assert.deepEqual(applyAll([origin.replica.execute([create], NOTHING).entry]), ['confirmed', 'applied']);
    const [, ...incomplete] = origin.replica.split(origin.replica.execute([fill], NOTHING).entry);
    assert.deepEqual(applyAll(incomplete).slice(-4), ['staged', 'staged', 'undone', 'rejected']);
    const complete = [...origin.replica.split(origin.replica.execute([fill], NOTHING).entry)];
    assert.deepEqual(applyAll(complete).slice(-4), ['staged', 'staged', 'confirmed', 'applied']);
    // This batch was executed before a part extended the file, and it discards that part.
    const small = other.replica.execute([(writer) => writer.exec("INSERT INTO item VALUES (0, '')")], NOTHING).entry;
    const [part] = origin.replica.split(origin.replica.execute([fill], NOTHING).entry);
    assert.deepEqual(applyAll([part ?? NOTHING, small]), ['staged', 'staged', 'undone', 'confirmed']);
    const again = other.replica.execute([(writer) => writer.exec('DELETE FROM item WHERE id = 1')], NOTHING).entry;
    assert.deepEqual(applyAll([again]), ['applied', 'confirmed']);
    assert.equal(readTexts(other.file).length, 500);
    assert.deepEqual(readTexts(other.file), readTexts(origin.file));
    assert.equal(other.file.pageCount, origin.file.pageCount);
    for (const { file } of replicas) {
      file.close();
    }
  });
});
