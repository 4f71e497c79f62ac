import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { Random } from '../../../../test/support/random.ts';
import { SOLE_WRITER_MS } from '../../src/replica/write-token.ts';
import { type Sql, sql } from '../../src/sql/sql.ts';
import { applyAll, applyUntil, openNodes, type SharedLogNode } from './shared-log.ts';

const FOREVER_MS = 1e6;

const insert = (value: number): Sql => sql`INSERT INTO account (balance) VALUES (${value}) RETURNING balance`;
const valuesOf = ({ file }: SharedLogNode): unknown[] =>
  file.reader
    .prepare('SELECT balance FROM account')
    .all()
    .map(({ balance }) => balance);

describe('statements on nodes that compete for the write token', () => {
  test('run in order on their own node once it gets the token, and fail independently', async (t) => {
    const nodes = await openNodes(t, 3, FOREVER_MS);
    const [first, second, third] = nodes;
    assert.ok(second && third);
    const open = await applyUntil(nodes, first.startOpen(FOREVER_MS).done);
    const waiting = second.run(() => undefined);
    await applyAll(nodes);
    const queries = [insert(1), insert(2), sql`DELETE FROM nowhere`, insert(3)];
    const results = Promise.all(queries.map((query) => third.send(query).done.then(JSON.stringify, ({ sql }) => sql)));
    await applyAll(nodes);
    open.commit();
    await applyUntil([first, second], waiting);
    assert.deepEqual(valuesOf(second), []);
    assert.deepEqual(await applyUntil(nodes, results), [
      '[{"balance":1}]',
      '[{"balance":2}]',
      'DELETE FROM nowhere',
      '[{"balance":3}]',
    ]);
    assert.deepEqual(valuesOf(third), [1, 2, 3]);
  });

  test('report an error that rolls back the whole batch while the other nodes keep writing', async (t) => {
    const nodes = await openNodes(t, 3, FOREVER_MS);
    let failedCount = 0;
    const calls = nodes.map(async (node) => {
      for (let round = 0; round < 3; round += 1) {
        await assert.rejects(node.send(sql`INSERT OR ROLLBACK INTO account VALUES (-1, 1), (-1, 1)`).done, /UNIQUE/);
        failedCount += 1;
      }
    });
    const others = nodes.map(async (node) => {
      for (let count = 0; failedCount < 9; count += 1) {
        assert.ok(count < 100, 'the failing statements are starved');
        await node.send(insert(count)).done;
      }
    });
    await applyUntil(nodes, Promise.all([...calls, ...others]));
  });

  for (const seed of [1, 2]) {
    test(`are applied once despite duplicate entries, delays and token timeouts (seed ${seed})`, async (t) => {
      const random = new Random(seed);
      const nodes = await openNodes(t, 4, 5);
      const sent: Promise<unknown>[] = [];
      for (let step = 0; step < 2000; step += 1) {
        const node = random.pick(nodes);
        if (random.once(6)) {
          sent.push(node.send(insert(sent.length)).done);
        } else if (random.once(20)) {
          node.repeat(random.below(8));
        } else if (random.once(10)) {
          node.advance(random.below(8));
        } else {
          node.applyNext();
        }
        await setImmediate();
      }
      const results = await applyUntil(nodes, Promise.all(sent));
      assert.equal(JSON.stringify(results), JSON.stringify(sent.map((_, balance) => [{ balance }])));
      assert.deepEqual(valuesOf(nodes[0]).toSorted(), [...sent.keys()].toSorted());
    });
  }
});

test('a node requests a turn in advance only if another one has recently written', async (t) => {
  const nodes = await openNodes(t, 2, 100);
  const [own, other] = nodes;
  assert.ok(other !== undefined);
  const countEntriesOfTwoWrites = async (): Promise<number> => {
    const { logLength } = own;
    await applyUntil(nodes, own.send(insert(1)).done);
    await applyUntil(nodes, own.send(insert(2)).done);
    own.advance(1);
    await applyAll(nodes);
    return own.logLength - logLength;
  };
  own.advance(SOLE_WRITER_MS);
  assert.equal(await countEntriesOfTwoWrites(), 2);
  await applyUntil(nodes, other.send(insert(0)).done);
  assert.equal(await countEntriesOfTwoWrites(), 3);
  own.advance(SOLE_WRITER_MS);
  assert.equal(await countEntriesOfTwoWrites(), 2);
});

test('a node that is 250 ms from the log gets its turns, although the other node is next to it', async (t) => {
  const nodes = await openNodes(t, 2, 100);
  const [near, far] = nodes;
  assert.ok(far !== undefined);
  const counts = [0, 0];
  const write = (node: SharedLogNode, index: number): void =>
    void node.send(insert(index)).done.then(() => {
      counts[index] = (counts[index] ?? 0) + 1;
      write(node, index);
    });
  nodes.forEach(write);
  // The length of the log at each step of 10 ms. The far node sees it 25 steps later.
  const lengths = new Array<number>(25).fill(0);
  for (let step = 0; step < 400; step += 1) {
    lengths.push(far.logLength);
    while (near.applyNext() !== null) {}
    while (far.logLength - far.behind < (lengths[step] ?? 0)) {
      far.applyNext();
    }
    await setImmediate();
    near.advance(10);
  }
  assert.ok((counts[1] ?? 0) >= 8, `${counts} writes in 4 seconds`);
});

test('compiles a schema change against the current schema, after it lost or another node changed that', async (t) => {
  const nodes = await openNodes(t, 2);
  const [own, other] = nodes;
  assert.ok(other !== undefined);
  const create = sql`CREATE INDEX by_balance ON account (balance)`;
  const winner = other.send(sql`INSERT INTO account (balance) VALUES (1)`).done;
  await applyUntil(nodes, Promise.all([winner, own.send(create).done]));
  await applyUntil(nodes, other.send(sql`DROP INDEX by_balance`).done);
  await applyAll(nodes);
  await applyUntil(nodes, own.send(create).done);
  assert.equal(own.file.reader.prepare('PRAGMA index_list(account)').all().length, 1);
});
