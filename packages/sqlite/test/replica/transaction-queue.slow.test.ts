import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import type { DatabaseSync } from 'node:sqlite';
import { describe, test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { Random } from '../../../../test/support/random.ts';
import type { OpenTransaction } from '../../src/replica/open-transaction.ts';
import { Replica } from '../../src/replica/replica.ts';
import { TransactionQueue } from '../../src/replica/transaction-queue.ts';
import { nothing } from '../../src/replica/waiting-transaction.ts';
import { openReplica } from '../support/replica.ts';
import { applyAll, applyUntil, openNodes, type SharedLogNode } from './shared-log.ts';

/** A read-modify-write, which loses updates unless it is serializable. */
function deposit(writer: DatabaseSync, id: number, amount: number): number {
  const balance = Number(writer.prepare('SELECT balance FROM account WHERE id = ?').get(id)?.['balance'] ?? 0) + amount;
  writer.prepare('REPLACE INTO account VALUES (?, ?)').run(id, balance);
  return balance;
}

function readBalance(node: SharedLogNode): unknown {
  return node.file.reader.prepare('SELECT balance FROM account WHERE id = 1').get()?.['balance'];
}

describe('transactions on several nodes', () => {
  test('share one entry if they start in the same tick, and fail independently', async (t) => {
    const [node] = await openNodes(t, 1);
    const fail = (writer: DatabaseSync): never => {
      deposit(writer, 1, 1000);
      throw new Error('rejected');
    };
    const runs = [node.run((writer) => deposit(writer, 1, 5)), node.run(fail)];
    runs.push(node.run((writer) => deposit(writer, 1, 7)));
    await setImmediate();
    assert.equal(node.behind, 1);
    assert.equal(readBalance(node), undefined);
    assert.equal(node.applyNext(), 'confirmed');
    const results = await Promise.allSettled(runs);
    assert.deepEqual(
      results.map((result) => (result.status === 'fulfilled' ? result.value : String(result.reason))),
      [5, 'Error: rejected', 12],
    );
    assert.equal(readBalance(node), 12);
    node.file.close();
  });

  test('are retried on the node whose batch lost, and all nodes agree on the winner', async (t) => {
    const nodes = await openNodes(t, 3);
    const [first, second, third] = nodes;
    const results = [first, second].map((node) => node?.run((writer) => deposit(writer, 1, 5)));
    await setImmediate();
    assert.deepEqual(
      nodes.map((node) => [node.applyNext(), node.applyNext()]),
      [
        ['confirmed', 'rejected'],
        ['undone', 'rejected'],
        ['applied', 'rejected'],
      ],
    );
    await applyAll(nodes);
    assert.deepEqual(await Promise.all(results), [5, 10]);
    assert.equal(third === undefined ? null : readBalance(third), 10);
    for (const { file } of nodes) {
      file.close();
    }
  });

  test('wait for a node whose batch lost, so that no node starves', async (t) => {
    const [leader, follower] = await openNodes(t, 2, 60_000);
    assert.ok(follower !== undefined);
    // Let the leader's linger time expire, or its next batch would request the token again.
    leader.advance(1);
    await setImmediate();
    const results = [leader.run((writer) => deposit(writer, 1, 1)), follower.run((writer) => deposit(writer, 1, 10))];
    await setImmediate();
    assert.deepEqual([leader.applyNext(), leader.applyNext()], ['confirmed', 'rejected']);
    results.push(leader.run((writer) => deposit(writer, 1, 100)));
    await setImmediate();
    // This entry only requests the token.
    assert.deepEqual([leader.behind, leader.applyNext(), leader.behind], [1, 'rejected', 0]);
    await applyAll([leader, follower]);
    assert.deepEqual(await Promise.all(results), [1, 11, 111]);
    for (const { file } of [leader, follower]) {
      file.close();
    }
  });

  for (let seed = 1; seed <= 8; seed += 1) {
    test(`are applied once on any node, despite restarts (seed ${seed})`, async (t) => {
      const random = new Random(seed);
      const nodes = await openNodes(t, 3);
      let [acknowledged, started] = [0, 0];
      for (let step = 0; step < 600; step += 1) {
        const node = random.pick(nodes);
        node.advance(random.below(2));
        node.hasParts = random.once(3);
        if (random.once(3)) {
          started += 1;
          void node.run((writer) => deposit(writer, 1, 1)).then(() => (acknowledged += 1));
        } else if (random.once(40)) {
          node.restart();
        } else {
          node.applyNext();
        }
        await setImmediate();
      }
      await applyAll(nodes);
      const balances = nodes.map(readBalance);
      assert.ok(
        Number(balances[0]) >= acknowledged && Number(balances[0]) <= started,
        `${balances} of ${acknowledged}`,
      );
      assert.ok(acknowledged > 20, `${acknowledged}`);
      for (const { file } of nodes) {
        file.close();
      }
      const [left, ...others] = nodes.map(({ path }) => readFileSync(path));
      for (const other of others) {
        assert.deepEqual(other, left);
      }
    });
  }

  test('are never retried after an abort, which is INDETERMINATE only if they were in flight', async (t) => {
    const [node, other] = await openNodes(t, 2);
    assert.ok(other !== undefined);
    const reason = new Error('took too long');
    const transactions = [1, 10, 100].map((amount) => node.start((writer) => deposit(writer, 1, amount)));
    const results = Promise.allSettled(transactions.map(({ done }) => done));
    transactions[0]?.abort(reason);
    await setImmediate();
    transactions[1]?.abort(reason);
    // The other node's batch reaches the log first.
    const faster = other.run((writer) => deposit(writer, 1, 1000));
    await setImmediate();
    node.swapNewest();
    await applyAll([node, other]);
    assert.equal(await faster, 1000);
    assert.deepEqual(
      (await results).map((result) =>
        result.status === 'fulfilled' ? result.value : (result.reason.code ?? result.reason),
      ),
      [reason, 'INDETERMINATE', 1100],
    );
    for (const { file } of [node, other]) {
      file.close();
    }
  });

  test('wait for an open transaction on any node until it ends or is aborted', async (t) => {
    const [holder, other] = await openNodes(t, 2);
    assert.ok(other !== undefined);
    const begin = async (limitMs: number): Promise<OpenTransaction> => {
      const open = holder.startOpen(limitMs).done;
      await applyAll([holder, other]);
      return await open;
    };
    const first = await begin(60_000);
    const waiting = other.run((writer) => deposit(writer, 1, 10));
    deposit(first.writer, 1, 1);
    await applyAll([holder, other]);
    const committed = first.commit().done;
    await applyAll([holder, other]);
    await committed;
    assert.equal(await waiting, 11);
    // A rollback also releases the token.
    const second = await begin(60_000);
    const next = other.run((writer) => deposit(writer, 1, 10));
    deposit(second.writer, 1, 1);
    second.rollBack();
    assert.equal(await applyUntil([holder, other], next), 21);
    // So does aborting while the token request is in flight.
    const third = holder.startOpen(60_000);
    await setImmediate();
    third.abort(new Error('gone'));
    await assert.rejects(third.done, { message: 'gone' });
    const last = other.run((writer) => deposit(writer, 1, 10));
    assert.equal(await applyUntil([holder, other], last), 31);
    for (const { file } of [holder, other]) {
      file.close();
    }
  });

  test('take the lease if they run for longer than the token timeout', async (t) => {
    const [fast, slow] = await openNodes(t, 2, 100);
    assert.ok(slow !== undefined);
    const result = slow.run((writer) => {
      slow.advance(200);
      return deposit(writer, 1, 1000);
    });
    await setImmediate();
    const others = [fast.run((writer) => deposit(writer, 1, 1))];
    await setImmediate();
    fast.swapNewest();
    assert.deepEqual([slow.applyNext(), slow.applyNext()], ['undone', 'rejected']);
    await setImmediate();
    // The third entry has no transactions: it only takes the lease.
    assert.deepEqual([fast.applyNext(), fast.applyNext(), fast.applyNext()], ['confirmed', 'rejected', 'applied']);
    others.push(fast.run((writer) => deposit(writer, 1, 1)));
    assert.equal(await applyUntil([fast, slow], result), 1001);
    await applyUntil([fast, slow], Promise.all(others));
    for (const { file } of [fast, slow]) {
      file.close();
    }
  });

  test('are rejected with BUSY when the queue is full', async (t) => {
    const { file } = openReplica(t);
    const log = {
      append: nothing,
      startRenewing: nothing,
      stopRenewing: nothing,
      appliedState: () => new Uint8Array(4),
      isOnlyMember: () => false,
    };
    const queue = new TransactionQueue(Replica.open(file), log, { waitingMax: 1 });
    queue.start(() => 1);
    assert.throws(() => queue.start(() => 2), { code: 'BUSY' });
    await setImmediate();
    file.close();
  });
});
