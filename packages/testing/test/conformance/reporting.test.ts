/** Tests how the suites report skipped cases and failures. Mutants test that their cases detect bugs. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { msgpackCodec } from 'zlayer-consensus';
import { MemLogStore } from 'zlayer-consensus/storage/memory';
import {
  type CapabilityOptions,
  type ConformanceSuite,
  logStoreSuite,
  snapshotStoreSuite,
  stateMachineSuite,
} from '../../src/index.ts';

describe('notCovered', () => {
  const create = () => assert.fail('listing the cases must not create a fixture');
  const requests = { codec: msgpackCodec<number, number>(), makeRequest: () => 1, makeFailingRequest: () => 0 };
  const reasonsOf = ({ notCovered }: ConformanceSuite) =>
    [...new Set(notCovered.map(({ reason }) => /\((.+)\)$/.exec(reason)?.[1]))].toSorted();

  for (const [makeSuite, optional] of [
    [logStoreSuite, ['corruption', 'crash', 'faults', 'lock']],
    [snapshotStoreSuite, ['corruption', 'crash', 'faults', 'lock']],
    [stateMachineSuite<number, number>, ['crash', 'faults', 'lock']],
  ] as const) {
    test(`of ${makeSuite.name} names the option that each skipped case needs`, () => {
      const reasons = (options: CapabilityOptions) => reasonsOf(makeSuite({ ...requests, ...options, create }));
      assert.deepEqual(reasons({ persistent: false }), ['persistent: false']);
      assert.deepEqual(
        reasons({ persistent: true }),
        optional.map((name) => `capabilities: no '${name}'`),
      );
      assert.deepEqual(reasons({ persistent: true, capabilities: optional }), ["capabilities: no 'crash-points'"]);
      assert.deepEqual(reasons({ persistent: true, capabilities: [...optional, 'crash-points'] }), []);
    });
  }

  test('has the cases that need a failing request', () => {
    const suite = stateMachineSuite({ ...requests, create, persistent: false, makeFailingRequest: null });
    assert.deepEqual(reasonsOf(suite), ['makeFailingRequest: null', 'persistent: false']);
  });
});

describe('a failed case', () => {
  test('names the method that the fixture lacks for a declared capability', async () => {
    const create = () => ({ make: () => new MemLogStore() });
    const suite = logStoreSuite({ persistent: true, capabilities: ['crash'], create });
    await assert.rejects(runCase(suite, 'after a crash'), { name: 'TypeError', message: /crash\(\)/ });
  });

  for (const method of ['open', 'append'] as const) {
    test(`reports the error of ${method}, not that of close, and removes the fixture`, async (t) => {
      const store = new MemLogStore();
      t.mock.method(store, method, () => Promise.reject(new Error('disk full')));
      const close = t.mock.method(store, 'close', () => Promise.reject(new Error('cannot close')));
      const remove = t.mock.fn();
      const suite = logStoreSuite({ persistent: false, create: () => ({ make: () => store, remove }) });
      await assert.rejects(runCase(suite, 'returns entries of every kind'), /disk full/);
      assert.deepEqual([close.mock.callCount(), remove.mock.callCount()], [1, 1]);
    });
  }

  test('reports a seed that reproduces a random history', async () => {
    // Each new store is empty, so a crash loses everything.
    const create = () => ({ make: () => new MemLogStore(), crash: () => undefined });
    const failureOf = (seed: number): Promise<string> =>
      runCase(
        logStoreSuite({ persistent: true, capabilities: ['crash'], create, seed }),
        'histories with crashes',
      ).then(
        () => assert.fail('the loss was not detected'),
        (error: Error) => error.message,
      );
    const message = await failureOf(77);
    assert.match(message, /the store holds/);
    assert.equal(await failureOf(Number(/`seed: (\d+)`/.exec(message)?.[1])), message);
    assert.notEqual(await failureOf(1000), message);
  });
});

function runCase(suite: ConformanceSuite, words: string): Promise<void> {
  const found = [...suite].find(({ name }) => name.includes(words));
  assert.ok(found !== undefined, `no case is named '${words}'`);
  return found.run();
}
