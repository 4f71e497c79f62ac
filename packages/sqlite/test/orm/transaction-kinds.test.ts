import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { sql as drizzleSql } from 'drizzle-orm';
import knex, { type Knex } from 'knex';
import { Kysely, sql as kyselySql } from 'kysely';
import { Migrator } from 'kysely/migration';
import { READERS_MAX } from '../../src/file/replica-file.ts';
import { drizzle } from '../../src/orm/drizzle.ts';
import { knexConfig } from '../../src/orm/knex.ts';
import { ReplicatedDialect } from '../../src/orm/kysely.ts';
import { decodeEnvelope } from '../../src/replica/envelope.ts';
import { TransactionQueue } from '../../src/replica/transaction-queue.ts';
import { sql } from '../../src/sql/sql.ts';
import { openAlone } from '../support/databases.ts';

const INSERT = sql`INSERT INTO item (text) VALUES ('a')`;
const ALL = sql`SELECT * FROM item`;
const LONG = { limitMs: 600_000 };

describe('a read-only transaction', () => {
  test('sees one state, blocks no write and adds no log entry, in every ORM', async (t) => {
    const database = await openAlone(t);
    const check = async (run: (text: string) => Promise<unknown>): Promise<void> => {
      const before = await run('SELECT count(*) AS count FROM item');
      await database.run(INSERT);
      assert.deepEqual(await run('SELECT count(*) AS count FROM item'), before);
      await assert.rejects(run(INSERT.text), (error: Error) => /cannot write/.test(`${error} ${error.cause}`));
    };
    const withKnex = knex(knexConfig(database, LONG));
    t.after(() => withKnex.destroy());
    // Whether a write is followed by an entry that releases the write token depends on timing, so those do not count.
    let entryCount = 0;
    const { applyInSteps } = TransactionQueue.prototype;
    t.mock.method(
      TransactionQueue.prototype,
      'applyInSteps',
      function (this: TransactionQueue, ...given: Parameters<typeof applyInSteps>) {
        const { batch, wantsToken } = decodeEnvelope(given[0]);
        entryCount += batch.byteLength > 0 || wantsToken ? 1 : 0;
        return applyInSteps.call(this, ...given);
      },
    );
    await withKnex.transaction((tx) => check(async (text) => await tx.raw(text)), { readOnly: true });
    await new Kysely({ dialect: new ReplicatedDialect(database, LONG) })
      .transaction()
      .setAccessMode('read only')
      .execute((tx) => check((text) => kyselySql.raw(text).execute(tx)));
    await drizzle(database, LONG).transaction((tx) => check(async (text) => await tx.all(drizzleSql.raw(text))), {
      accessMode: 'read only',
    });
    assert.equal(entryCount, 3);
  });

  test('sees neither an open transaction nor a batch that the log has yet to accept', async (t) => {
    const database = await openAlone(t);
    const options = { ...LONG, readOnly: true, consistency: 'stale' } as const;
    const writing = await database.begin(LONG);
    writing.run(INSERT);
    const first = await database.begin(options);
    const committed = writing.commit();
    const second = await database.begin(options);
    await committed;
    const third = await database.begin(options);
    assert.deepEqual(
      [first, second, third].map((transaction) => transaction.all(ALL).length),
      [0, 0, 1],
    );
  });

  test('is limited in time and number, and ends when the database is closed', async (t) => {
    const database = await openAlone(t);
    const never = (): Promise<never> => new Promise(() => undefined);
    await assert.rejects(database.transactionAsync(never, { readOnly: true, limitMs: 1 }), { code: 'TIMEOUT' });
    const begin = () => database.begin({ ...LONG, readOnly: true, consistency: 'stale' });
    const [first] = await Promise.all(Array.from({ length: READERS_MAX }, begin));
    await assert.rejects(begin(), { code: 'BUSY' });
    await database.close();
    assert.throws(() => first?.all(ALL), /closed or replaced/);
  });
});

describe('a migrator', () => {
  const options = { limitMs: 600_001, migrationLimitMs: 600_002 };

  test('of Kysely has its own time limit', async (t) => {
    const database = await openAlone(t);
    const { mock } = t.mock.method(database, 'begin');
    const db = new Kysely({ dialect: new ReplicatedDialect(database, options) });
    const provider = { getMigrations: async () => ({ '001': { async up() {} } }) };
    assert.equal((await new Migrator({ db, provider }).migrateToLatest()).error, undefined);
    await db.transaction().execute(async () => undefined);
    assert.deepEqual(
      mock.calls.map((call) => call.arguments[0]?.limitMs),
      [600_002, 600_001],
    );
  });

  test('of Knex has its own time limit, also with one transaction per migration', async (t) => {
    const database = await openAlone(t);
    const { mock } = t.mock.method(database, 'begin');
    const names = ['first'];
    const migrationSource: Knex.MigrationSource<string> = {
      getMigrations: async () => names,
      getMigrationName: (name) => name,
      getMigration: async (name) => ({ async up() {}, async down() {}, config: { transaction: name !== 'second' } }),
    };
    const db = knex({ ...knexConfig(database, options), migrations: { migrationSource } });
    t.after(() => db.destroy());
    await db.migrate.latest();
    names.push('second', 'third');
    await db.migrate.latest();
    await db.transaction(async () => undefined);
    const limits = mock.calls.map((call) => call.arguments[0]?.limitMs);
    assert.deepEqual([limits.pop(), new Set(limits)], [600_001, new Set([600_002])]);
  });

  test('that exceeds it is told the name of the option', async (t) => {
    const database = await openAlone(t);
    const expired = database.transactionAsync(() => new Promise(() => undefined), { limitMs: 1 });
    await assert.rejects(expired, { code: 'TIMEOUT', message: /limitMs, or migrationLimitMs/ });
  });
});
