import assert from 'node:assert/strict';
import { describe, type TestContext, test } from 'node:test';
import { contenderPrefix } from '../../src/client/lock.ts';
import { LockQueues } from '../../src/client/lock-queue.ts';
import type { Request } from '../../src/core/requests.ts';
import { bytes, put } from '../support/bytes.ts';
import { backends, Machine } from '../support/machines.ts';

const prefix = contenderPrefix('lock');
const [first, second, third] = [`${prefix}3`, `${prefix}2`, `${prefix}1`] as const;
const { signal } = new AbortController();
const remove = (key: string): Request => ({ type: 'delete', key: bytes(key) });

async function open(t: TestContext): Promise<{ machine: Machine; whenFirst(key: string): Promise<number> }> {
  const machine = await Machine.open(backends.memory());
  t.after(() => machine.end());
  const queues = new LockQueues(machine.state);
  return { machine, whenFirst: (key) => queues.whenFirst({ prefix, key, signal }) };
}

describe('LockQueues', () => {
  test('keeps a waiter when an earlier call for the same key is aborted', async (t) => {
    const { machine } = await open(t);
    const queues = new LockQueues(machine.state);
    await machine.apply(put(first, ''), put(second, ''));
    const lost = new AbortController();
    const earlier = queues.whenFirst({ prefix, key: second, signal: lost.signal });
    const later = queues.whenFirst({ prefix, key: second, signal });
    lost.abort();
    await assert.rejects(earlier, { name: 'AbortError' });
    await machine.apply(remove(first));
    assert.equal(await later, 3);
  });

  test('grants the lock in the order of creation, including remote contenders', async (t) => {
    const { machine, whenFirst } = await open(t);
    await machine.apply(put(first, ''), put(second, ''));
    const waiting = whenFirst(second);
    await machine.apply(put(third, ''));
    const last = whenFirst(third);
    const order: number[] = [];
    for (const each of [waiting, last]) {
      void each.then((token) => order.push(token));
    }
    assert.equal(await whenFirst(first), 2);
    // Changing a contender's value does not change its position.
    await machine.apply(put(second, 'changed'), remove(first));
    assert.equal(await waiting, 3);
    assert.deepEqual(order, [3]);
    await machine.apply(remove(second));
    assert.equal(await last, 4);
  });

  test('grants the lock when the release arrives in a snapshot and is already compacted', async (t) => {
    const [{ machine }, behind] = [await open(t), await open(t)];
    for (const each of [machine, behind.machine]) {
      await each.apply(put(first, ''), put(second, ''));
    }
    const waiting = behind.whenFirst(second);
    await machine.apply(remove(first), put('other', ''), { type: 'compact', revision: 5 });
    await behind.machine.copy(machine);
    assert.equal(await waiting, 3);
  });

  test('rejects a waiter whose key is deleted', async (t) => {
    const { machine, whenFirst } = await open(t);
    const fourth = `${prefix}0`;
    await machine.apply(...[first, second, third, fourth].map((key) => put(key, '')));
    const [waiting, last] = [whenFirst(second), whenFirst(fourth)];
    await machine.apply(...[second, third, first].map(remove));
    const gone = { code: 'LEASE_ENDED' };
    // The shared list has not seen this deletion yet.
    await Promise.all([assert.rejects(whenFirst(third), gone), assert.rejects(waiting, gone)]);
    assert.equal(await last, 5);
    await assert.rejects(whenFirst(second), gone);
  });

  test('rejects waiters when the node stops', async () => {
    const machine = await Machine.open(backends.memory());
    await machine.apply(put(first, ''), put(second, ''));
    const waiting = new LockQueues(machine.state).whenFirst({ prefix, key: second, signal });
    await Promise.all([assert.rejects(waiting, { code: 'CLOSED' }), machine.end()]);
  });

  test('reads the contenders once for all waiters', async (t) => {
    const { machine, whenFirst } = await open(t);
    const keys = Array.from({ length: 50 }, (_, number) => `${prefix}each ${number}`);
    await machine.apply(put(first, ''), ...keys.map((key) => put(key, '')));
    const range = t.mock.method(machine.state, 'range');
    const waiting = keys.map(whenFirst);
    for (const [index, key] of [first, ...keys].entries()) {
      await machine.apply(remove(key));
      await waiting[index];
    }
    const reads = range.mock.calls.filter(({ arguments: [request] }) => request?.end !== undefined);
    assert.equal(reads.length, 1);
  });
});
