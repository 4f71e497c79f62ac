import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  areRight,
  countMissing,
  DELIVERED_COUNT,
  deliver,
  MIGRATIONS,
  readBooks,
  sell,
} from '../../../examples/sqlite-demo/shop.ts';
import { openAlone } from './support/databases.ts';

test('the demo shop sells only available stock, deduplicates orders and detects wrong totals', async (t) => {
  const database = await openAlone(t, { migrations: MIGRATIONS });
  const order = { id: 'a', item: 'cup', count: DELIVERED_COUNT };
  assert.equal(await sell(database, order), null);
  await Promise.all([deliver(database, 'cup'), deliver(database, 'cup')]);
  const first = { ...order, id: 'b' };
  assert.deepEqual(await Promise.all([sell(database, first), sell(database, first)]), [1, 1]);
  assert.equal(await sell(database, { id: 'c', item: 'cup', count: 1 }), null);
  const books = readBooks(database);
  assert.deepEqual({ ...books[1] }, { name: 'cup', stock: 0, delivered: DELIVERED_COUNT, sold: DELIVERED_COUNT });
  assert.equal(areRight(books), true);
  assert.equal(areRight([{ name: 'cup', stock: -1, delivered: 1, sold: 2 }]), false);
  assert.equal(countMissing(database, [1, 2]), 1);
});
