import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { test } from 'node:test';
import { until } from '../../../../test/support/until.ts';
import { sql } from '../../src/index.ts';
import { insert, SHORT_LOG, Shops, textsOf } from './support.ts';

const TEXTS = Array.from({ length: 8 }, (_, index) => String(index).repeat(5000));

for (const [how, options] of [
  // Hibernation would purge the log.
  ['a copy although its log is complete', { hibernateAfterMs: 60_000 }],
  ['a copy after its log was purged', SHORT_LOG],
] as const) {
  test(`the only replica of a database moves to another host through ${how}, while it is written to`, async (t) => {
    const shops = await Shops.start(2, { ...options, replicationFactor: 1 });
    t.after(() => shops.close());
    const { from, database } = await shops.openAnywhere('a');
    const to = 3 - from;
    for (const text of TEXTS) {
      await insert(database, text);
    }
    const directory = shops.directoryOf(from, 'a');
    if (options === SHORT_LOG) {
      await shops.untilHibernated('a');
    }

    const acknowledged = [...TEXTS];
    const writing = (async () => {
      for (let count = 0; ; count += 1) {
        await insert(database, `during ${count}`);
        acknowledged.push(`during ${count}`);
      }
    })().catch((error) => error);
    await shops.host(to).drain(from);
    const { code } = await writing;
    assert.match(code, /^(?:NO_REPLICA|INDETERMINATE)$/);
    await until(() => !existsSync(directory), 'the old replica to be erased');

    const addresses = shops.host(to).locate('shop', 'a');
    assert.throws(() => textsOf(database), { code: 'NO_REPLICA', addresses });
    await assert.rejects(insert(database, 'late'), { code: 'NO_REPLICA', addresses });
    await assert.rejects(shops.open(from, 'a'), { code: 'NO_REPLICA', addresses });
    const moved = await shops.open(to, 'a');
    assert.deepEqual(textsOf(moved).slice(0, code === 'INDETERMINATE' ? acknowledged.length : undefined), acknowledged);
    assert.equal(moved.prepare('PRAGMA integrity_check').pluck().get(), 'ok');
    assert.ok(shops.logLines.some((line) => line.includes('copied the database')));
    await moved.run(sql`DELETE FROM item`);
  });
}
