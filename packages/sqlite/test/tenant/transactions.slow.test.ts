import assert from 'node:assert/strict';
import { test } from 'node:test';
import { insert, Shops, textsOf } from './support.ts';

test("a tenant's transaction refuses every handle of that tenant, and none of another", async (t) => {
  const shops = await Shops.start(1);
  t.after(() => shops.close());
  const [first, second, other] = [await shops.open(1, 'a'), await shops.open(1, 'a'), await shops.open(1, 'b')];
  await insert(other, 'b');
  for (const handle of [first, second]) {
    const statement = handle.prepare('SELECT * FROM item');
    await shops.untilHibernated('a');
    for (const call of [() => void statement.all(), () => void insert(handle, 'a')]) {
      await assert.rejects(first.transaction(call), /inside its own transaction/);
    }
  }
  assert.deepEqual(await first.transaction((transaction) => [textsOf(transaction), textsOf(other)]), [[], ['b']]);
});
