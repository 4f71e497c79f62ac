import assert from 'node:assert/strict';
import { describe, type TestContext, test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import type { Entry } from 'zlayer-consensus/ports';
import { ReplicaFile } from '../../src/file/replica-file.ts';
import { REQUEST_INTERVAL_MS } from '../../src/replica/write-token.ts';
import { sql } from '../../src/sql/sql.ts';
import { mockTime } from '../support/mock-time.ts';
import { newPath } from '../support/replica.ts';
import { ManualDatabase } from './manual-database.ts';

const SCHEMA = `CREATE TABLE author (id INTEGER PRIMARY KEY); INSERT INTO author VALUES (0);
  CREATE TABLE book (author REFERENCES author DEFERRABLE INITIALLY DEFERRED);
  CREATE TABLE ticket (id INTEGER PRIMARY KEY AUTOINCREMENT); INSERT INTO ticket VALUES (9223372036854775807)`;

async function openTwo(t: TestContext, schema: string | null = SCHEMA) {
  const advance = mockTime(t);
  const log: Entry[] = [];
  const both = [await ManualDatabase.open(newPath(t), log), await ManualDatabase.open(newPath(t), log)] as const;
  /** Lets the nodes apply entries until `call` settles. Time passes only if `stepMs` is given. */
  const finish = async <T>(call: Promise<T>, nodes: readonly ManualDatabase[] = both, stepMs = 0): Promise<T> => {
    const settled = Promise.allSettled([call]).then(() => true);
    while (!(await Promise.race([settled, setImmediate(false)]))) {
      nodes.map((node) => node.catchUp());
      if (stepMs > 0) {
        advance(stepMs);
      }
    }
    return await call;
  };
  if (schema !== null) {
    await finish(both[0].exec(schema));
  }
  return { node: both[0], other: both[1], finish };
}

const codeOf = (call: Promise<unknown>): Promise<string> =>
  call.then(
    () => 'ok',
    ({ code }) => code,
  );

describe('an error that rolls back the whole SQLite transaction', () => {
  for (const [earlier, write] of [
    ['INSERT INTO author VALUES (1)', 'INSERT INTO book VALUES (1)'],
    ['DELETE FROM author', 'INSERT OR ROLLBACK INTO author VALUES (0)'],
    ['DELETE FROM ticket; DELETE FROM sqlite_sequence', 'INSERT INTO ticket DEFAULT VALUES'],
  ] as const) {
    test(`is not reported from a stale state: ${write}`, async (t) => {
      const { node, other, finish } = await openTwo(t);
      assert.match(await finish(codeOf(node.exec(write)), undefined, 1), /^SQLITE_/);
      await finish(other.exec(earlier), [other], 1);
      const call = codeOf(node.exec(write));
      await setImmediate();
      assert.equal(await finish(call, undefined, 1), 'ok');
    });

    test(`reaches only its own caller: ${write}`, async (t) => {
      const { node, finish } = await openTwo(t);
      const texts = ['INSERT INTO author VALUES (7)', write, 'INSERT INTO author VALUES (8)'];
      const codes = await finish(Promise.all(texts.map((text) => codeOf(node.exec(text)))));
      assert.match(codes.join(), /^ok,SQLITE_\w+,ok$/);
    });
  }
});

describe('a transaction under a kept lease that another node has overtaken', () => {
  async function overtake(t: TestContext) {
    const { node, other, finish } = await openTwo(t);
    for (let count = 0; count < 2; count += 1) {
      await finish(node.transactionAsync(async () => undefined));
    }
    // The other node has installed a copy, and so does not know about the lease.
    const snapshot = await node.machine.snapshot();
    const { lastApplied, ...rest } = snapshot.applied;
    await other.machine.restore({ ...rest, id: '', lastLogId: lastApplied }, snapshot.codecId, snapshot.chunks());
    await snapshot.close();
    await finish(other.exec('INSERT INTO author VALUES (1); DELETE FROM author WHERE id = 0'), [other]);
    return node;
  }

  for (const write of ['INSERT INTO book VALUES (1)', 'INSERT INTO author VALUES (0)']) {
    test(`does not report the error of ${write}`, async (t) => {
      const node = await overtake(t);
      node.onRead = () => node.catchUp();
      assert.equal(await codeOf(node.transactionAsync(async (transaction) => transaction.exec(write))), 'TIMEOUT');
    });
  }

  test('does not begin if its caller reports results at once', async (t) => {
    const node = await overtake(t);
    node.onRead = () => node.catchUp();
    assert.equal(await codeOf(node.beginAlone({})), 'TIMEOUT');
  });
});

test('a signal that aborts during a commit does not affect the next transaction', async (t) => {
  const { node, finish } = await openTwo(t);
  const controller = new AbortController();
  const { signal } = controller;
  const first = codeOf(node.transactionAsync(async (tx) => tx.exec('INSERT INTO author VALUES (1)'), { signal }));
  const next = await finish(node.begin());
  next.exec('INSERT INTO author VALUES (2)');
  controller.abort();
  assert.equal(await first, 'INDETERMINATE');
  await finish(next.commit());
  assert.equal(node.all(sql`SELECT * FROM author`).length, 3);
});

test('a read-only transaction that has not begun when the database closes fails with STOPPED', async (t) => {
  const { node } = await openTwo(t);
  node.propose = () => undefined;
  void codeOf(node.exec('INSERT INTO author VALUES (1)'));
  const reader = codeOf(node.begin({ readOnly: true }));
  await node.close();
  assert.equal(await reader, 'STOPPED');
});

describe('the data version', () => {
  for (const [title, texts, isChange] of [
    ['a write', ['INSERT INTO author VALUES (1)'], true],
    ['a change of the header', ['PRAGMA user_version = 1'], true],
    ['a transaction that only reads', ['SELECT 1'], false],
    ['a failed write', ['INSERT INTO author VALUES (1), (0)'], false],
    ['a failed write beside a read', ['INSERT INTO book VALUES (0); SELECT x', 'SELECT 1'], false],
  ] as const) {
    test(`${isChange ? 'changes' : 'stays the same'} with ${title}, on every node`, async (t) => {
      const { node, other, finish } = await openTwo(t);
      const readers = await Promise.all([node, other].map((each) => each.begin({ readOnly: true })));
      await finish(Promise.allSettled(texts.map((text) => node.exec(text))));
      for (const [at, each] of [node, other].entries()) {
        const writer = await finish(each.beginAlone({ limitMs: 60_000 }), undefined, REQUEST_INTERVAL_MS / 10);
        assert.equal(writer.dataVersion !== readers[at]?.dataVersion, isChange);
        writer.rollBack();
      }
    });
  }

  test('stays the same when the first batch of a new database takes the lease', async (t) => {
    const { node, finish } = await openTwo(t, null);
    const reader = await node.begin({ readOnly: true });
    assert.equal((await finish(node.beginAlone({}))).dataVersion, reader.dataVersion);
  });
});

test('the writer stops at the next entry if the file has lost its pending batch', async (t) => {
  const { node } = await openTwo(t);
  const commit = t.mock.method(ReplicaFile.prototype, 'commit');
  node.propose = () => undefined;
  void codeOf(node.exec('INSERT INTO author VALUES (1)'));
  await setImmediate();
  Object(commit.mock.calls[0]?.this).undo();
  node.append(new Uint8Array(0));
  assert.throws(() => node.catchUp(), /invariant .* the file has the pending batch/);
});
