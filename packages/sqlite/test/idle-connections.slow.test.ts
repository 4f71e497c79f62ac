/** The idle connections of read-only transactions give up their file descriptors when the process has no others. */
import assert from 'node:assert/strict';
import { describe, type TestContext, test } from 'node:test';
import { WITHOUT_PRLIMIT, withAllDescriptorsInUse } from '../../../test/support/descriptors.ts';
import { sql } from '../src/index.ts';
import { explainShortage } from '../src/sql/descriptor-shortage.ts';
import { IDLE_READERS_MIN } from '../src/sql/idle-connections.ts';
import { openReplica } from './support/replica.ts';
import { insert, Shops, textsOf } from './tenant/support.ts';

/** Leaves connections that no timer closes. Returns a function that counts those that are still open. */
function leaveIdleConnections(t: TestContext): () => number {
  const { file } = openReplica(t);
  const readers = Array.from({ length: IDLE_READERS_MIN }, () => file.openReader(() => undefined));
  for (const { close } of readers) {
    close();
  }
  return () => readers.filter(({ database }) => database.isOpen).length;
}

describe('when all file descriptors are in use', { skip: WITHOUT_PRLIMIT }, () => {
  test("a read-only transaction takes those of another file's idle connections", (t) => {
    const { file } = openReplica(t);
    const openCount = leaveIdleConnections(t);
    const { database, close } = withAllDescriptorsInUse(() => file.openReader(() => undefined));
    assert.equal(database.prepare('SELECT count(*) FROM item').all().length, 1);
    close();
    assert.equal(openCount(), 0);
  });

  test('a read of a hibernating tenant takes those of idle connections', async (t) => {
    const shops = await Shops.start(1);
    t.after(() => shops.close());
    const database = await shops.open(1, 'a');
    await insert(database, 'kept');
    await shops.untilHibernated('a');
    leaveIdleConnections(t);
    const texts = withAllDescriptorsInUse(() => textsOf(database));
    assert.deepEqual(texts, ['kept']);
  });

  test('a checkpoint is skipped only once', (t) => {
    const { file } = openReplica(t);
    leaveIdleConnections(t);
    const results = withAllDescriptorsInUse(() => [file.checkpoint(), file.checkpoint()]);
    assert.deepEqual(results, [false, true]);
  });

  test('a statement that needs a temporary file fails only once, and its error keeps its cause', (t) => {
    const { file } = openReplica(t);
    leaveIdleConnections(t);
    const largeSort = sql`WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 5000)
      SELECT i, randomblob(1000) AS bytes FROM n ORDER BY bytes`;
    withAllDescriptorsInUse(() => {
      assert.throws(
        () => file.connection.get(largeSort),
        (error: Error) => /too many files open/.test(error.message) && Object(explainShortage(error)).code === 'BUSY',
      );
      assert.notEqual(file.connection.get(largeSort), undefined);
    });
  });
});
