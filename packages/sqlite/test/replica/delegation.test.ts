import assert from 'node:assert/strict';
import { describe, type TestContext, test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { Random } from '../../../../test/support/random.ts';
import { Delegation } from '../../src/replica/delegation.ts';
import { ORDINARY, WaitingTransaction } from '../../src/replica/waiting-transaction.ts';
import { type Sql, sql } from '../../src/sql/sql.ts';
import { applyAll, applyUntil, openNodes, type SharedLogNode } from './shared-log.ts';

const FOREVER_MS = 1e6;

const insert = (value: number): Sql => sql`INSERT INTO account (balance) VALUES (${value}) RETURNING balance`;
const valuesOf = ({ file }: SharedLogNode): unknown[] =>
  file.reader
    .prepare('SELECT balance FROM account')
    .all()
    .map(({ balance }) => balance);

/** The first node holds the token until `release`, the second is next in line, and the third may offer statements. */
async function queueBehindHolder(t: TestContext) {
  const nodes = await openNodes(t, 3, FOREVER_MS);
  const [first, second, third] = nodes;
  assert.ok(second && third);
  const open = await applyUntil(nodes, first.startOpen(FOREVER_MS).done);
  const waiting = second.run(() => undefined);
  await applyAll(nodes);
  const release = async (): Promise<void> => {
    await applyAll(nodes);
    open.commit();
    await applyUntil([first, second], waiting);
  };
  return { nodes, second, third, release };
}

describe('delegated statements', () => {
  test("run in order in another node's batch, up to the first that fails", async (t) => {
    const { nodes, second, third, release } = await queueBehindHolder(t);
    const queries = [insert(1), insert(2), sql`DELETE FROM nowhere`, insert(3)];
    const results = Promise.all(queries.map((query) => third.send(query).done.then(JSON.stringify, ({ sql }) => sql)));
    await release();
    assert.deepEqual(valuesOf(second), [1, 2]);
    assert.deepEqual(await applyUntil(nodes, results), [
      '[{"balance":1}]',
      '[{"balance":2}]',
      'DELETE FROM nowhere',
      '[{"balance":3}]',
    ]);
    assert.deepEqual(valuesOf(third), [1, 2, 3]);
  });

  test('are readable on their own node when they resolve, even if the executing node keeps writing', async (t) => {
    const { second, third, release } = await queueBehindHolder(t);
    const { done } = third.send(insert(1));
    // This needs its own batch, so the batch before it requests the token again.
    second.startOpen(1);
    await release();
    while ((await Promise.race([done, setImmediate(null)])) === null) {
      third.applyNext(true);
    }
    assert.deepEqual(valuesOf(third), [1]);
  });

  test('reject with INDETERMINATE when they are aborted', async (t) => {
    const { second, third, release } = await queueBehindHolder(t);
    const { done, abort } = third.send(insert(1));
    await setImmediate();
    abort(new Error('enough'));
    await assert.rejects(done, { code: 'INDETERMINATE' });
    await release();
    assert.deepEqual(valuesOf(second), [1]);
  });

  test('report an error that rolls back the whole batch only after a batch has ended their offer', async (t) => {
    const { nodes, second, third, release } = await queueBehindHolder(t);
    const { done } = third.send(sql`INSERT OR ROLLBACK INTO account VALUES (1, 1), (1, 1)`);
    await release();
    const before = second.file.connection.get(sql`SELECT batch_id FROM zlayer_position`);
    await assert.rejects(applyUntil(nodes, done), /UNIQUE/);
    assert.notDeepEqual(third.file.connection.get(sql`SELECT batch_id FROM zlayer_position`), before);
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

  test('run on their own node if their results are large', async (t) => {
    const { nodes, second, third, release } = await queueBehindHolder(t);
    const { done } = third.send(sql`INSERT INTO account VALUES (1, 1) RETURNING zeroblob(200000)`);
    await release();
    assert.deepEqual(valuesOf(second), []);
    await applyUntil(nodes, done);
    assert.deepEqual(valuesOf(third), [1]);
  });

  test('are taken only by a node that has seen every batch since the offer', () => {
    const nothing = (): void => undefined;
    const statement = { method: 'run', query: insert(1), idempotency: null } as const;
    const delegation = new Delegation('a').offer(
      [new WaitingTransaction(nothing, { ...ORDINARY, statement }, nothing)],
      'old',
    );
    const sent = { sender: 'a', wantsToken: true, batch: new Uint8Array(0) };
    const takenAfter = (senders: readonly string[]): number => {
      const other = new Delegation('b');
      for (const sender of senders) {
        other.onBatch({ ...sent, sender }, 'old');
      }
      other.onOffer({ ...sent, delegation }, 'new');
      return other.take().transactions.length;
    };
    assert.deepEqual([['c'], ['a'], []].map(takenAfter), [1, 0, 0]);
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
