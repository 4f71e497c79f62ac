import assert from 'node:assert/strict';
import { test } from 'node:test';
import { sql } from '../../src/index.ts';
import { sqliteKind } from '../../src/tenant/sqlite-kind.ts';
import { insert, MIGRATIONS, Shops, textsOf } from './support.ts';

const TEXT = 'x'.repeat(100_000);
const FULL = { code: 'NO_SPACE', message: /maxBytes/ };

for (const thread of ['channel', 'application'] as const) {
  test(`a tenant at its size limit can read and delete, but not grow (${thread})`, async (t) => {
    const maxBytes = (tenant: string): number => (tenant === 'small' ? 280_000 : Number.POSITIVE_INFINITY);
    const shops = await Shops.start(1, {
      thread,
      kinds: { shop: sqliteKind({ migrations: MIGRATIONS, maxBytes, localReads: true }) },
    });
    t.after(() => shops.close());
    const [small, large] = [await shops.open(1, 'small'), await shops.open(1, 'large')];
    await Promise.all([small, small, large, large, large].map((database) => insert(database, TEXT)));
    // They share a batch, in which only the first one fails.
    await Promise.all([assert.rejects(insert(small, TEXT), FULL), insert(small, 'fits')]);
    await assert.rejects(
      small.transactionAsync(async (transaction) => transaction.run(sql`INSERT INTO item (text) VALUES (${TEXT})`)),
      FULL,
    );
    assert.equal((await small.read(textsOf)).length, 3);
    await small.run(sql`DELETE FROM item WHERE id = 1`);
    await insert(small, TEXT);
  });
}

test('a tenant above a lowered limit is still migrated, and can delete a part of its excess', async (t) => {
  const shops = await Shops.start(1);
  t.after(() => shops.close());
  const before = await shops.open(1, 'a');
  await Promise.all([insert(before, TEXT), insert(before, TEXT)]);
  await shops.host(1).shutdown();
  const migrations = { ...MIGRATIONS, '002': 'CREATE TABLE added (id)' };
  await shops.start(1, { kinds: { shop: sqliteKind({ migrations, maxBytes: 1 }) } });
  const database = await shops.open(1, 'a');
  await database.run(sql`DELETE FROM item WHERE id = 1`);
  await assert.rejects(insert(database, TEXT), FULL);
});

test('maxBytes must be a positive number or a function', () => {
  assert.throws(() => sqliteKind({ maxBytes: Number.NaN }), /maxBytes/);
});
