import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { NoSpaceError, NotLeaderError } from 'zlayer-consensus';
import { FakeTime } from '../../../consensus/test/support/fake-time.ts';
import { startCompactor } from '../../src/client/compactor.ts';
import type { Request, Response } from '../../src/core/requests.ts';
import { put } from '../support/bytes.ts';
import { backends, Machine } from '../support/machines.ts';

test('compacts on the leader when the history exceeds retainedRevisions by 10%', async (t) => {
  const machine = await Machine.open(backends.memory());
  t.after(() => machine.end());
  const time = new FakeTime({ immediates: 'real' });
  let role: 'leader' | 'follower' = 'follower';
  const node = {
    metrics: () => ({ stopped: null, state: role, currentTerm: 1 }),
    propose: async (request: Request) => {
      const [response] = await machine.apply(request);
      assert.equal(response?.type, 'done');
      return response;
    },
  };
  startCompactor({
    node,
    state: machine.state,
    timers: time,
    retainedRevisions: 20,
    retainedMs: 0,
    logger: { warn: () => assert.fail('unexpected warning') },
  });
  const write = async (count: number): Promise<object> => {
    for (let written = 0; written < count; written += 1) {
      await machine.apply(put('a', ''));
    }
    time.tick(500);
    return machine.state.revisions;
  };
  assert.deepEqual(await write(100), { newest: 101, oldest: 1 });
  role = 'leader';
  assert.deepEqual(await write(0), { newest: 101, oldest: 81 });
  assert.deepEqual(await write(1), { newest: 102, oldest: 81 });
  assert.deepEqual(await write(1), { newest: 103, oldest: 83 });
});

test('retains the revisions of the last retainedMs, however many they are', async (t) => {
  const machine = await Machine.open(backends.memory());
  t.after(() => machine.end());
  const time = new FakeTime({ immediates: 'real' });
  const node = {
    metrics: () => ({ stopped: null, state: 'leader', currentTerm: 1 }) as const,
    propose: async (request: Request) => (await machine.apply(request))[0] ?? assert.fail(),
  };
  const logger = { warn: () => assert.fail('unexpected warning') };
  startCompactor({ node, state: machine.state, timers: time, retainedRevisions: 1, retainedMs: 1000, logger });
  const oldest: number[] = [];
  for (let check = 0; check < 5; check += 1) {
    await machine.apply(...Array.from({ length: 10 }, () => put('a', '')));
    time.tick(500);
    oldest.push(machine.state.revisions.oldest);
  }
  assert.deepEqual(oldest, [1, 1, 11, 21, 31]);
});

test('logs a failing compaction once, and a leader change not at all', async (t) => {
  const machine = await Machine.open(backends.memory());
  t.after(() => machine.end());
  await machine.apply(put('a', ''), put('a', ''), put('a', ''));
  const time = new FakeTime({ immediates: 'real' });
  const errors = [new NotLeaderError(1, null, null), new NoSpaceError([1], 100), new NoSpaceError([1], 100)];
  const node = {
    metrics: () => ({ stopped: null, state: 'leader', currentTerm: 1 }) as const,
    propose: () => Promise.reject(errors.shift()),
  };
  const warnings: string[] = [];
  const logger = { warn: (_: object, message: string) => void warnings.push(message) };
  startCompactor({ node, state: machine.state, timers: time, retainedRevisions: 1, retainedMs: 0, logger });
  time.tick(1000);
  await setImmediate();
  assert.deepEqual([errors.length, warnings.length], [0, 1]);
  assert.match(warnings.join(), /compaction failed.*NoSpaceError/);
});

for (const [name, backend] of Object.entries(backends)) {
  test(`limits the replaced and deleted values of the history to retainedBytes, ${name}`, async (t) => {
    const machine = await Machine.open(backend());
    t.after(() => machine.end());
    const { state } = machine;
    const value = 'v'.repeat(10_000);
    // This history is from before the compactor's start.
    await machine.apply(...Array.from({ length: 600 }, (_, index) => put(`k${index}`, value)));
    await machine.apply(put('k0', value), put('k0', value));
    const time = new FakeTime({ immediates: 'real' });
    let applying: Promise<readonly Response[]> = Promise.resolve([]);
    const node = {
      metrics: () => ({ stopped: null, state: 'leader', currentTerm: 1 }) as const,
      propose: async (request: Request) => {
        applying = applying.then(() => machine.apply(request));
        return (await applying)[0] ?? assert.fail();
      },
    };
    const logger = { warn: () => assert.fail('unexpected warning') };
    const retention = { retainedRevisions: 10_000, retainedMs: 3000, retainedBytes: 35_000 };
    startCompactor({ node, state, timers: time, ...retention, logger });
    const revisionsAfter = async (checks: number): Promise<object> => {
      for (let turn = 0; turn < 10 * checks; turn += 1) {
        time.tick(50);
        await Promise.all([setImmediate(), applying]);
      }
      return state.revisions;
    };
    assert.deepEqual(await revisionsAfter(10), { newest: 603, oldest: 1 }, 'current values do not count');
    await machine.apply(put('k0', value), put('k0', value), put('k0', value));
    assert.deepEqual(await revisionsAfter(4), { newest: 606, oldest: 1 }, 'recent revisions stay');
    assert.deepEqual(await revisionsAfter(6), { newest: 606, oldest: 604 });
    await machine.apply({ type: 'delete', key: Buffer.from('k'), end: Buffer.from('l') });
    assert.deepEqual(await revisionsAfter(30), { newest: 608, oldest: 608 });
    assert.ok((await state.flush()) < 100_000);
    assert.deepEqual(await revisionsAfter(20), { newest: 608, oldest: 608 });
  });
}
