import assert from 'node:assert/strict';
import { DatabaseSync } from 'node:sqlite';
import { describe, type TestContext, test } from 'node:test';
import { Connection } from '../../src/sql/connection.ts';
import { PREPARED_LENGTH_MAX, PREPARED_MAX, SHORT_LENGTH_MAX } from '../../src/sql/prepare.ts';

/** Returns a function that runs statement `number`, padded to `length`, and returns true on a cache miss. */
function open(t: TestContext): (number: number, length: number) => boolean {
  const database = new DatabaseSync(':memory:');
  t.after(() => database.close());
  const { mock } = t.mock.method(database, 'prepare');
  return (number, length) => {
    mock.resetCalls();
    Connection.of(database).execute({ text: `SELECT ${number}`.padEnd(length), values: [], readsBigInts: false });
    return mock.callCount() > 0;
  };
}

const HALF = PREPARED_LENGTH_MAX / 2;
const LONG = SHORT_LENGTH_MAX + 1;

describe('the statement cache', () => {
  test('never holds an EXPLAIN statement', (t) => {
    const database = new DatabaseSync(':memory:');
    t.after(() => database.close());
    const query = { text: '/* plan */ explain SELECT 1', values: [], readsBigInts: false };
    Connection.of(database).execute(query);
    const { mock } = t.mock.method(database, 'prepare');
    Connection.of(database).execute(query);
    assert.ok(mock.callCount() > 0);
  });

  test('evicts the oldest statement at its count limit', (t) => {
    const prepares = open(t);
    for (let number = 0; number <= PREPARED_MAX; number += 1) {
      prepares(number, 20);
    }
    assert.deepEqual([prepares(PREPARED_MAX, 20), prepares(1, 20), prepares(0, 20)], [false, false, true]);
  });

  test('admits only short statements at its length limit, without evicting others', (t) => {
    const prepares = open(t);
    const runAll = (): boolean[] => [HALF, HALF, LONG, SHORT_LENGTH_MAX].map((length, at) => prepares(at, length));
    runAll();
    assert.deepEqual(runAll(), [false, false, true, false]);
  });

  test('eventually admits a long statement that is used repeatedly', (t) => {
    const prepares = open(t);
    prepares(0, PREPARED_LENGTH_MAX);
    const runs = Array.from({ length: 2 * PREPARED_MAX }, () => prepares(1, LONG));
    assert.equal(runs.filter(Boolean).length, PREPARED_MAX);
  });
});
