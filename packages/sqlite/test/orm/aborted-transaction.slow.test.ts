import assert from 'node:assert/strict';
import { Readable } from 'node:stream';
import { describe, type TestContext, test } from 'node:test';
import { MikroORM, SqliteDriver } from '@mikro-orm/sql';
import { AbortedTransactionError, isAbortedTransactionError, Kysely, sql } from 'kysely';
import { until } from '../../../../test/support/until.ts';
import { ReplicatedDialect } from '../../src/orm/kysely.ts';
import { openAlone } from '../support/databases.ts';

const migrations = {
  1: `CREATE TABLE seat (id INTEGER PRIMARY KEY, next REFERENCES seat DEFERRABLE INITIALLY DEFERRED);
    INSERT INTO seat (id) VALUES (1)`,
};
const ADD = 'INSERT INTO seat (id) VALUES (2)';
const ROLLS_BACK = 'INSERT OR ROLLBACK INTO seat (id) VALUES (1)';

type Db = Kysely<{ seat: { id: number } }>;

async function open(t: TestContext, limitMs = 600_000): Promise<Db> {
  return new Kysely({ dialect: new ReplicatedDialect(await openAlone(t, { migrations }), { limitMs }) });
}

const seats = (db: Db) => db.selectFrom('seat').select('id');
const abortedBy = (code: string) => (error: unknown) => isAbortedTransactionError(error) && Object(error).code === code;

describe('Kysely learns that its transaction was aborted', () => {
  test('by a conflict that rolls back, but not by one that does not', async (t) => {
    const db = await open(t);
    const trx = await db.startTransaction().execute();
    await sql.raw(ADD).execute(trx);
    await assert.rejects(sql.raw(ADD).execute(trx), (error) => !isAbortedTransactionError(error));
    await assert.rejects(sql.raw(ROLLS_BACK).execute(trx), abortedBy('SQLITE_CONSTRAINT_PRIMARYKEY'));
    assert.ok(trx.isRolledBack);
    await assert.rejects(trx.commit().execute(), AbortedTransactionError);
    await sql.raw(ADD).execute(db);
  });

  test('by its time limit, in a stream', async (t) => {
    const trx = await (await open(t, 1)).startTransaction().execute();
    let failure: unknown;
    await until(async () => {
      failure = await Readable.from(seats(trx).stream())
        .toArray()
        .then(
          () => undefined,
          (error: unknown) => error,
        );
      return failure !== undefined;
    });
    assert.ok(abortedBy('TIMEOUT')(failure));
    assert.ok(trx.isRolledBack);
  });

  test('by a failed commit', async (t) => {
    const trx = await (await open(t)).startTransaction().execute();
    await sql`INSERT INTO seat VALUES (2, 3)`.execute(trx);
    await assert.rejects(trx.commit().execute(), abortedBy('SQLITE_CONSTRAINT_FOREIGNKEY'));
    assert.ok(trx.isRolledBack);
  });

  test('and a transaction through which that error passes rolls back too', async (t) => {
    const [db, other] = [await open(t), await open(t)];
    const outer = db.transaction().execute(async (trx) => {
      await sql.raw(ADD).execute(trx);
      await other.transaction().execute((inner) => sql.raw(ROLLS_BACK).execute(inner));
    });
    await assert.rejects(outer, abortedBy('SQLITE_CONSTRAINT_PRIMARYKEY'));
    await sql.raw(ADD).execute(db);
  });
});

test('MikroORM reports no success for an aborted transaction whose error was caught', async (t) => {
  const orm = await MikroORM.init({
    driver: SqliteDriver,
    driverOptions: new ReplicatedDialect(await openAlone(t, { migrations }), { limitMs: 600_000 }),
    dbName: 'replicated',
    entities: [],
    discovery: { warnWhenNoEntities: false },
  });
  const done = orm.em.fork().transactional(async (em) => {
    await em.execute(ADD);
    await em.execute(ROLLS_BACK).catch(() => undefined);
  });
  await assert.rejects(done, /rolled the transaction back/);
});
