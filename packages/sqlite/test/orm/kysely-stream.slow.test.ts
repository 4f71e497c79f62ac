/** Kysely's `stream`, which keeps a large result in a temporary file. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, type TestContext, test } from 'node:test';
import { defineEntity, MikroORM, p, SqliteDriver } from '@mikro-orm/sql';
import { Kysely, sql as raw } from 'kysely';
import { NODE_COMMAND, NodeProcess } from '../../../../test/support/node-process.ts';
import { temporaryDirectory } from '../../../../test/support/temporary-directory.ts';
import { canMount } from '../../../consensus/test/adapters/storage/durable/run-log-process.ts';
import type { AsyncTransaction } from '../../src/database/async-transaction.ts';
import type { BaseDatabase } from '../../src/database/database.ts';
import { ReplicatedDialect } from '../../src/orm/kysely.ts';
import { sql } from '../../src/sql/sql.ts';
import { IN_THIS_THREAD, newCluster, openAlone } from '../support/databases.ts';
import { OtherProcess } from '../support/other-process.ts';
import { Shops } from '../tenant/support.ts';
import type { StreamReport } from './fixtures/stream-process.ts';

interface Tables {
  readonly item: { id: number; text: string };
}

/** With `WIDE`, these rows have 4 MB, which is several batches. */
const ROW_COUNT = 400;
const WIDE = raw<string>`printf('%10000s', text)`.as('text');

async function fill(database: BaseDatabase): Promise<Kysely<Tables>> {
  await database.run(sql`INSERT INTO item
    WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ${ROW_COUNT}) SELECT i, 'old' FROM n`);
  return kyselyOn(database);
}

function kyselyOn(database: BaseDatabase): Kysely<Tables> {
  return new Kysely<Tables>({ dialect: new ReplicatedDialect(database, { limitMs: 120_000 }) });
}

function wideRows(db: Kysely<Tables>) {
  return db.selectFrom('item').select(['id', WIDE]);
}

async function collect<Row>(rows: AsyncIterable<Row>): Promise<Row[]> {
  const all: Row[] = [];
  for await (const row of rows) {
    all.push(row);
  }
  return all;
}

/** Resolves once `database.begin` has next opened a transaction, in which a stream copies its first batch. */
function whenCopying(t: TestContext, database: BaseDatabase): Promise<AsyncTransaction> {
  const { promise, resolve } = Promise.withResolvers<AsyncTransaction>();
  const begin = database.begin.bind(database);
  t.mock.method(database, 'begin', (options: object) => {
    const opening = begin(options);
    resolve(opening);
    return opening;
  });
  return promise;
}

describe("Kysely's stream", () => {
  test('yields the same rows as execute, for small and large results, also in a transaction', async (t) => {
    const db = await fill(await openAlone(t));
    const values = [
      raw`x'00ff'`.as('blob'),
      raw`9007199254740993`.as('big'),
      raw`1.5`.as('real'),
      raw`NULL`.as('none'),
    ];
    for (const limit of [0, 3, ROW_COUNT]) {
      const query = (on: Kysely<Tables>) => wideRows(on).select(values).limit(limit);
      const expected = await query(db).execute();
      assert.equal(expected.length, limit);
      assert.deepEqual(await collect(query(db).stream()), expected);
      assert.deepEqual(await db.transaction().execute((on) => collect(query(on).stream())), expected);
    }
    const removed = db.deleteFrom('item').where('id', '<', 3).returning('id');
    assert.deepEqual(await collect(removed.stream()), [{ id: 1 }, { id: 2 }]);
  });

  test('gives each BLOB a buffer of its own, as execute does', async (t) => {
    const db = await fill(await openAlone(t));
    const vectors = wideRows(db).select([raw<Uint8Array>`x'0000803f'`.as('one'), raw<Uint8Array>`x''`.as('empty')]);
    const sizesOf = (rows: readonly { one: Uint8Array; empty: Uint8Array }[]): Set<number> =>
      new Set(rows.flatMap(({ one, empty }) => [one.buffer.byteLength, empty.buffer.byteLength]));
    assert.deepEqual(sizesOf(await collect(vectors.stream())), sizesOf(await vectors.execute()));
  });

  test('reads one state, while its consumer writes', async (t) => {
    const db = await fill(await openAlone(t));
    const texts = new Set<string>();
    for await (const row of wideRows(db).stream()) {
      texts.add(row.text.trim());
      if (row.id % 100 === 1) {
        await db.updateTable('item').set({ text: 'new' }).execute();
      }
    }
    assert.deepEqual([...texts], ['old']);
  });

  test('holds no transaction for its consumer, and works if no more can be opened', async (t) => {
    const database = await openAlone(t);
    const db = await fill(database);
    const paused = wideRows(db).stream();
    await paused.next();
    const open = await Promise.all(
      Array.from({ length: 128 }, () => database.begin({ readOnly: true, limitMs: 120_000 })),
    );
    assert.equal((await collect(wideRows(db).stream())).length, ROW_COUNT);
    for (const transaction of open) {
      transaction.rollBack();
    }
    assert.equal((await collect(paused)).length, ROW_COUNT - 1);
  });

  test('runs a query that writes through a function as a write', async (t) => {
    const database = await openAlone(t);
    await database.exec('CREATE VIRTUAL TABLE page USING fts4 (text)');
    await database.run(sql`INSERT INTO page VALUES ('first')`);
    await database.run(sql`INSERT INTO page VALUES ('second')`);
    const optimize = kyselyOn(database)
      .selectFrom(raw`page`.as('page'))
      .select(raw`optimize(page)`.as('result'))
      .limit(1);
    assert.deepEqual(await collect(optimize.stream()), [{ result: 'Index optimized' }]);
  });

  test('rejects with the statement if a late row fails', async (t) => {
    const db = await fill(await openAlone(t));
    const failing = wideRows(db).select(raw`iif(id < 300, 0, json('{'))`.as('value'));
    await assert.rejects(collect(failing.stream()), { code: 'SQLITE_ERROR', message: 'malformed JSON', sql: /iif/ });
  });

  test('yields all rows if the database closes after the first, and none if it closes before', async (t) => {
    const database = await openAlone(t);
    const db = await fill(database);
    const started = wideRows(db).stream();
    await started.next();
    const copying = whenCopying(t, database);
    const endless = db.selectFrom(['item as a', 'item as b', 'item as c']).select('a.id').stream().next();
    const isRejected = assert.rejects(endless, { code: 'STOPPED' });
    await copying;
    await database.close();
    await isRejected;
    assert.equal((await collect(started)).length, ROW_COUNT - 1);
  });

  test('yields each row once if the database is replaced while the rows are copied', async (t) => {
    let copy: AsyncTransaction | undefined;
    const hasCopyEnded = (): number => {
      try {
        copy?.assertOpen();
        return 0;
      } catch {
        return 1;
      }
    };
    const migrations = { '001': 'CREATE TABLE item (id INTEGER PRIMARY KEY, text TEXT)' };
    const open = await newCluster(t, 3, { ...IN_THIS_THREAD, migrations, functions: { has_copy_ended: hasCopyEnded } });
    const [, , database] = await Promise.all([open(1), open(2), open(3)]);
    const db = await fill(database);
    const path = join(open.directoryOf(3), 'db');
    const other = new OtherProcess(t, path);
    await other.run('SELECT * FROM item');
    const copying = whenCopying(t, database);
    // The result is endless until the transaction in which it is copied has ended.
    const endless = raw<{ id: number }>`(WITH RECURSIVE n(id) AS (
      SELECT count(*) FROM item UNION ALL SELECT id + 1 FROM n WHERE NOT has_copy_ended()) SELECT id FROM n)`;
    const rows = collect(
      db
        .selectFrom(endless.as('n'))
        .select(['id', raw`zeroblob(200)`.as('padding')])
        .stream(),
    );
    copy = await copying;
    // Closing a descriptor releases this process's POSIX locks, so that a foreign write makes the node fetch a copy.
    readFileSync(`${path}-shm`);
    assert.equal((await other.run('DELETE FROM item')).error, null);
    await other.kill();
    await database.run(sql`UPDATE item SET text = 'new'`).catch(({ code }) => assert.equal(code, 'FOREIGN_WRITE'));
    assert.deepEqual(
      (await rows).map(({ id }) => id),
      [ROW_COUNT],
    );
  });

  test("streams a tenant's rows", async (t) => {
    const shops = await Shops.start(1);
    t.after(() => shops.close());
    const database = await shops.open(1, 'acme');
    const db = await fill(database);
    const copying = whenCopying(t, database);
    assert.deepEqual(await collect(wideRows(db).stream()), await wideRows(db).execute());
    await copying;
  });

  test("streams MikroORM's entities, also in a transaction", async (t) => {
    const database = await openAlone(t);
    await (await fill(database)).updateTable('item').set({ text: raw`printf('%10000s', text)` }).execute();
    const Item = defineEntity({ name: 'Item', properties: { id: p.integer().primary(), text: p.string() } });
    const driverOptions = new ReplicatedDialect(database, { limitMs: 120_000 });
    const orm = await MikroORM.init({ driver: SqliteDriver, driverOptions, dbName: 'replicated', entities: [Item] });
    t.after(() => orm.close());
    const lengthsIn = async (em: typeof orm.em): Promise<number[]> =>
      (await collect(em.stream(Item))).map(({ text }) => text.length);
    const expected = Array.from({ length: ROW_COUNT }, () => 10_000);
    const copying = whenCopying(t, database);
    assert.deepEqual(await lengthsIn(orm.em.fork()), expected);
    await copying;
    assert.deepEqual(await orm.em.fork().transactional(lengthsIn), expected);
  });
});

describe("Kysely's stream of 150 MB", () => {
  const program = new URL('fixtures/stream-process.ts', import.meta.url);
  const skip = !canMount() && 'needs permission to mount file systems';

  /** Runs the program in a mount namespace of its own, after `script`. `$0` is its data directory. */
  function startAfter(t: TestContext, script: string, env: NodeJS.ProcessEnv): NodeProcess {
    const directory = temporaryDirectory();
    const shell = ['sh', '-ec', `${script}; exec "$@"`, directory];
    const command = ['unshare', '--map-root-user', '--mount', ...shell, ...NODE_COMMAND];
    return new NodeProcess(t, [program, directory], { command, env });
  }

  test('fits into a heap of 96 MB, and keeps less than a tenth of the rows there', async (t) => {
    const child = new NodeProcess(t, ['--max-old-space-size=96', '--expose-gc', program, temporaryDirectory()]);
    const { rowCount, grownBytes } = await child.nextMessage<StreamReport>();
    assert.equal(rowCount, 15_000);
    assert.ok(grownBytes < 15e6, `the heap has grown by ${grownBytes} bytes`);
  });

  test('works without a writable temporary folder', { skip }, async (t) => {
    const script = `for path in /tmp /var/tmp /usr/tmp; do [ ! -d $path ] || mount --bind -o ro $path $path; done
      mount -t tmpfs none "$0"; cd /tmp`;
    const child = startAfter(t, script, { TMPDIR: undefined, SQLITE_TMPDIR: undefined });
    assert.equal((await child.nextMessage<StreamReport>()).rowCount, 15_000);
  });

  test('fails before its first row on a full disk, and frees the space', { skip }, async (t) => {
    const folder = temporaryDirectory();
    const child = startAfter(t, `mount -t tmpfs -o size=8m none ${folder}`, { SQLITE_TMPDIR: folder });
    const { rowCount, error, laterRowCount } = await child.nextMessage<StreamReport>();
    assert.deepEqual([rowCount, laterRowCount], [0, 500]);
    assert.match(error ?? '', new RegExp(`^SQLITE_FULL .* temporary folder ${folder}.* SQLITE_TMPDIR`));
  });
});
