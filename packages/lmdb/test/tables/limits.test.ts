/** The least and the greatest values of a limit and of a cursor. */
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import type { Database } from '../../src/index.ts';
import { ROW_KEY_BYTES_MAX } from '../../src/rows/state-key.ts';
import { Catalogue } from '../../src/tables/catalogue.ts';
import { openDatabase } from '../../src/tables/database.ts';
import { Schema } from '../../src/tables/schema.ts';
import { boundsOf, cursorOf } from '../../src/tables/selection.ts';
import { openFixture } from '../state/transaction-fixture.ts';
import { some, users } from './users.ts';

const tables = { users: users.index('age', ['age']) };
const schema = new Schema(tables);

async function withThreeUsers(t: TestContext, check: (db: Database<typeof tables>) => void): Promise<void> {
  const fixture = await openFixture(t);
  await fixture.apply((transaction) => {
    // Safe: the schema has these tables.
    const db = openDatabase(schema, transaction, Catalogue.declaredAt(schema, 1, true)) as Database<typeof tables>;
    for (const row of some(3)) {
      db.users.insert(row);
    }
    check(db);
  });
}

test('the limit of a range is 0 or more', (t) =>
  withThreeUsers(t, (db) => {
    for (const ordered of [db.users, db.users.by.age]) {
      const counts = [0, 1, 3, 4, Infinity].map((limit) => ordered.range({ limit }).toArray().length);
      assert.deepEqual(counts, [0, 1, 3, 3, 3]);
      for (const limit of [-1, Number.NaN, '1', null] as never[]) {
        assert.throws(() => ordered.range({ limit }), /limit must be 0 or more/);
      }
    }
  }));

test('the limit of a page is a positive integer, and a page that reaches the last row has no cursor', (t) =>
  withThreeUsers(t, (db) => {
    for (const ordered of [db.users, db.users.by.age]) {
      const hasNext = [1, 2, 3, 4].map((limit) => ordered.page({ limit }).next !== null);
      assert.deepEqual(hasNext, [true, true, false, false]);
      for (const limit of [0, -1, 1.5, Infinity, '1', undefined] as never[]) {
        assert.throws(() => ordered.page({ limit }), { rejection: { code: 'INVALID_LIMIT', status: 400 } });
      }
    }
  }));

test('a cursor that is longer than any key is a 400, although its checksum is right', (t) =>
  withThreeUsers(t, (db) => {
    for (const reverse of [false, true]) {
      const bounds = boundsOf(schema.tables.get('users') ?? assert.fail(), 'page', { reverse }, 8);
      const pageAfter = (keyBytes: number) =>
        db.users.page({ limit: 5, reverse, cursor: cursorOf(bounds, bounds.fixed.padEnd(keyBytes, 'x')) });
      assert.equal(pageAfter(ROW_KEY_BYTES_MAX).items.length, reverse ? 3 : 0);
      assert.throws(() => pageAfter(ROW_KEY_BYTES_MAX + 1), { rejection: { code: 'INVALID_CURSOR', status: 400 } });
    }
  }));
