/** A sole writer keeps the write lease between paced transactions. Time passes only through `advance`. */
import assert from 'node:assert/strict';
import { describe, type TestContext, test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { LINGER_MS } from '../../src/replica/linger.ts';
import type { TransactionQueueOptions } from '../../src/replica/transaction-queue.ts';
import { REQUEST_INTERVAL_MS, SOLE_WRITER_MS } from '../../src/replica/write-token.ts';
import { sql } from '../../src/sql/sql.ts';
import { SYSTEM_TIME, type Time } from '../../src/system/pause.ts';
import { applyAll, openNodes, type SharedLogNode } from './shared-log.ts';

const PACE_MS = 20;
const INSERT = sql`INSERT INTO account (balance) VALUES (1)`;

type Transact = (node: SharedLogNode, onBegin?: () => void) => Promise<void>;

const transactOpen =
  (mayJoin: boolean): Transact =>
  async (node, onBegin) => {
    const open = await node.startOpen(60_000, { mayJoin }).done;
    onBegin?.();
    await open.commit().done;
  };
const transactLeased: Transact = (node, onBegin) => node.start(() => onBegin?.(), { isLeased: true }).done;
const KINDS = { synchronous: transactLeased, async: transactOpen(true), remote: transactOpen(false) };

async function openTwo(t: TestContext, options: TransactionQueueOptions = {}, transact = transactLeased) {
  const nodes = await openNodes(t, 2, 100, { lingerMs: LINGER_MS, ...options });
  const [holder, other = assert.fail()] = nodes;
  t.after(() => nodes.map(({ file }) => file.close()));
  /** Runs a transaction after each pause. Returns the number of entries of each pause with its transaction. */
  const entriesAfter = async (...pausesMs: readonly number[]): Promise<number[]> => {
    const counts: number[] = [];
    for (const pauseMs of pausesMs) {
      const before = holder.logLength;
      holder.advance(pauseMs);
      await applyAll(nodes);
      await Promise.all([transact(holder), applyAll(nodes)]);
      counts.push(holder.logLength - before);
    }
    return counts;
  };
  const otherRows = (): unknown => other.file.reader.prepare('SELECT count(*) AS n FROM account').get()?.['n'];
  /** Only `running` apply entries. Returns the other node's count of rows. */
  const writeOnOther = async (running = [other]): Promise<unknown> => {
    other.send(INSERT);
    await applyAll(running);
    return otherRows();
  };
  /** Lets only the holder's consensus thread and the other node run. */
  const runWithoutHolder = async (): Promise<unknown> => {
    holder.stepConsensus();
    await applyAll([other]);
    return otherRows();
  };
  await entriesAfter(SOLE_WRITER_MS, PACE_MS);
  return { nodes, holder, other, entriesAfter, writeOnOther, runWithoutHolder };
}

for (const [kind, transact] of Object.entries(KINDS)) {
  describe(`a paced ${kind} transaction`, () => {
    test('takes one entry, and the lease is released once the pace ends', async (t) => {
      const { entriesAfter } = await openTwo(t, {}, transact);
      assert.deepEqual(await entriesAfter(PACE_MS, LINGER_MS - 1), [1, 1]);
      assert.deepEqual(await entriesAfter(LINGER_MS, LINGER_MS, PACE_MS, PACE_MS), [3, 2, 2, 1]);
    });

    test('does not begin under a released lease, although its node has not applied the release', async (t) => {
      const { nodes, holder, writeOnOther, runWithoutHolder } = await openTwo(t, {}, transact);
      await writeOnOther();
      assert.equal(await runWithoutHolder(), 1);
      const onBegin = t.mock.fn();
      const done = transact(holder, onBegin);
      await setImmediate();
      assert.equal(onBegin.mock.callCount(), 0);
      await Promise.all([done, applyAll(nodes)]);
      assert.equal(onBegin.mock.callCount(), 1);
    });

    test('that has begun keeps the lease, and a request is served right after its commit', async (t) => {
      const { nodes, holder, other, runWithoutHolder } = await openTwo(t, {}, transact);
      other.send(INSERT);
      await setImmediate();
      const before = holder.logLength;
      const done = transact(holder, () => {
        holder.stepConsensus();
        assert.equal(holder.logLength, before);
      });
      await setImmediate();
      assert.equal(await runWithoutHolder(), 1);
      await Promise.all([done, applyAll(nodes)]);
    });
  });
}

describe('an offered lease', () => {
  test('is released by the consensus thread while the application has not applied its commit', async (t) => {
    const { nodes, holder, writeOnOther, runWithoutHolder } = await openTwo(t);
    const done = transactLeased(holder);
    await setImmediate();
    assert.equal(await writeOnOther(), 0);
    assert.equal(await runWithoutHolder(), 1);
    await Promise.all([done, applyAll(nodes)]);
  });

  test('is released while a statement runs that needs no lease', async (t) => {
    const { nodes, holder, writeOnOther } = await openTwo(t);
    await writeOnOther();
    const before = holder.logLength;
    const done = holder.run(() => {
      holder.stepConsensus();
      return holder.logLength - before;
    });
    await applyAll(nodes);
    assert.equal(await done, 1);
  });

  test('is not released after a later entry of its node has ended it', async (t) => {
    const { nodes, holder } = await openTwo(t);
    const before = holder.logLength;
    holder.send(INSERT);
    await applyAll(nodes);
    holder.stepConsensus();
    holder.advance(LINGER_MS);
    await applyAll(nodes);
    assert.equal(holder.logLength - before, 1);
  });

  test('is also released by the writer, which offers none until the other node has stopped writing', async (t) => {
    const { nodes, entriesAfter, writeOnOther } = await openTwo(t);
    assert.equal(await writeOnOther([...nodes]), 1);
    assert.deepEqual(await entriesAfter(REQUEST_INTERVAL_MS, PACE_MS, PACE_MS), [2, 2, 2]);
    assert.deepEqual(await entriesAfter(SOLE_WRITER_MS, PACE_MS, PACE_MS), [2, 2, 1]);
  });

  test('is released at once if the next transaction is rolled back', async (t) => {
    const { nodes, holder, writeOnOther } = await openTwo(t);
    (await holder.startOpen(60_000).done).rollBack();
    await applyAll(nodes);
    assert.equal(await writeOnOther(), 1);
  });

  test('does not come with a batch in parts, which the release could overtake', async (t) => {
    const { nodes, holder, writeOnOther } = await openTwo(t);
    const large = 'CREATE TABLE large AS SELECT randomblob(1200000)';
    holder.hasParts = true;
    await Promise.all([holder.start((writer) => writer.exec(large), { isLeased: true }).done, applyAll(nodes)]);
    assert.equal(await writeOnOther(), 1);
  });

  test('is released by a drain', async (t) => {
    const { nodes, holder, writeOnOther } = await openTwo(t);
    await Promise.all([holder.drain(), applyAll(nodes)]);
    assert.equal(await writeOnOther(), 1);
  });

  test('leaves no drain pending when the queue is closed', { timeout: 30_000 }, async (t) => {
    const { holder } = await openTwo(t);
    const drained = holder.drain();
    holder.close();
    await drained;
  });

  test('leaves no timer when the queue is closed', async (t) => {
    const timers = new Set<object>();
    const setTimer: Time['timers']['setTimer'] = (delayMs, onDue) => {
      const timer = SYSTEM_TIME.timers.setTimer(delayMs, () => timers.delete(timer) && onDue());
      timers.add(timer);
      return { cancel: () => void timers.delete(timer) };
    };
    const { holder } = await openTwo(t, { time: { ...SYSTEM_TIME, timers: { ...SYSTEM_TIME.timers, setTimer } } });
    holder.advance(PACE_MS);
    assert.equal(timers.size, 1);
    holder.close();
    assert.equal(timers.size, 0);
  });

  test('does not delay other nodes when the process has ended', async (t) => {
    const { holder, writeOnOther } = await openTwo(t);
    // A report would not end a lease that has been renewed.
    assert.equal(holder.renew(), false);
    holder.reportGone();
    assert.equal(await writeOnOther(), 1);
  });

  test('follows only a remote transaction if no consensus thread could release it', async (t) => {
    const { nodes, holder, entriesAfter, writeOnOther } = await openTwo(t, { offersOnlyAfterRemote: true });
    assert.deepEqual(await entriesAfter(PACE_MS, PACE_MS), [2, 2]);
    holder.advance(PACE_MS);
    await Promise.all([KINDS.remote(holder), applyAll(nodes)]);
    assert.deepEqual(await entriesAfter(PACE_MS), [1]);
    assert.equal(await writeOnOther(), 1);
  });

  test('does not exist in a queue that does not linger, like that of a tenant', async (t) => {
    const { holder, entriesAfter, writeOnOther } = await openTwo(t, { lingerMs: 0 });
    assert.deepEqual(await entriesAfter(PACE_MS, PACE_MS), [2, 2]);
    holder.close();
    assert.equal(await writeOnOther(), 1);
  });
});
