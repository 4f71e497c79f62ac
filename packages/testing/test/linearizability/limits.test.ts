/** Tests of the checker's resource limits and of its `undecided` results. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { fc } from '../../../../test/support/fast-check.ts';
import { checkLinearizability } from '../../src/linearizability/check-linearizability.ts';
import { type CounterInput, type CounterOutput, counterModel } from '../../src/linearizability/models/counter.ts';
import { keyValueModel } from '../../src/linearizability/models/key-value.ts';
import type { KeyValueInput, KeyValueOutput } from '../../src/linearizability/models/key-value-operations.ts';
import { registerModel } from '../../src/linearizability/models/register.ts';
import type { Operation } from '../../src/linearizability/operation.ts';
import { isLinearizable } from './brute-force.ts';
import { stores } from './objects.ts';
import { call, done, unknown } from './operations.ts';
import { type QueueInput, type QueueOutput, queueModel } from './queue-model.ts';
import { histories } from './random-histories.ts';

/** Concurrent additions of distinct powers of two, and a sum that no subset has. This forces an exhaustive search. */
function hardSum(powers: number): readonly Operation<CounterInput, CounterOutput>[] {
  const additions = Array.from({ length: powers }, (_, power) =>
    unknown(call(power, { type: 'add' as const, amount: 2 ** (power + 1) }), 0),
  );
  return [...additions, done(call('reader', { type: 'get' as const }), 3, [1, 2])];
}

describe('checkLinearizability', () => {
  test('stops at maxSteps and reports its progress', () => {
    const result = checkLinearizability(hardSum(25), counterModel(), { maxSteps: 10_000 });
    assert.equal(result.verdict, 'undecided');
    assert.deepEqual(result.undecided, [{ partition: 'the whole history', limit: 'steps', placed: 0, required: 1 }]);
    assert.match(result.reason, /maxSteps.*0 of 1 operations/);
    assert.ok(result.statistics.steps < 30_000);
  });

  test('stops in the middle of an expensive move', () => {
    const result = checkLinearizability<QueueInput, QueueOutput, readonly string[]>(
      [
        ...Array.from({ length: 600 }, (_, n) => unknown(call(n, { type: 'enqueue' as const, value: `${n}` }), 0)),
        done(call('reader', { type: 'dequeue' as const }), 'never enqueued', [1, 2]),
      ],
      queueModel(),
      { maxSteps: 20_000 },
    );
    assert.equal(result.verdict, 'undecided');
    assert.ok(result.statistics.steps < 40_000, String(result.statistics.steps));
  });

  test('stops at maxCacheEntries', () => {
    const result = checkLinearizability(hardSum(25), counterModel(), { maxCacheEntries: 1000 });
    assert.equal(result.verdict, 'undecided');
    assert.equal(result.undecided[0]?.limit, 'memory');
    assert.match(result.reason, /maxCacheEntries/);
    assert.ok(result.statistics.cacheEntries < 10_000);
  });

  test('stops at the deadline', () => {
    let questions = 0;
    const isOverdue = () => {
      questions += 1;
      return questions > 3;
    };
    const result = checkLinearizability(hardSum(25), counterModel(), { isOverdue });
    assert.equal(result.verdict, 'undecided');
    assert.equal(result.undecided[0]?.limit, 'deadline');
    assert.match(result.reason, /deadline/);
  });

  test('finds a violation on one key although another key is undecided', () => {
    const operations: Operation<KeyValueInput, KeyValueOutput>[] = [];
    for (let n = 0; n < 40; n += 1) {
      operations.push(unknown(call(n, { type: 'cas', key: 'hard', from: n % 7, to: (n * 3) % 7 }), 0));
      operations.push(unknown(call(n, { type: 'put', key: 'hard', value: n % 5 }), 0));
    }
    operations.push(done(call('r', { type: 'get', key: 'hard' }), 'never written', [1, 2]));
    operations.push(done(call('r', { type: 'get', key: 'easy' }), 1, [3, 4]));
    const result = checkLinearizability(operations, keyValueModel(), { maxSteps: 200 });
    assert.equal(result.verdict, 'violation');
    assert.equal(result.violation.partition, 'key "easy"');
  });

  test('never returns a wrong verdict because of a limit', async () => {
    const seen = { linearizable: 0, violation: 0, undecided: 0 };
    await fc.assert(
      fc.property(histories(stores), fc.nat(30), (operations, maxSteps) => {
        const { verdict } = checkLinearizability(operations, keyValueModel(), { maxSteps, maxExplanationSteps: 10 });
        seen[verdict] += 1;
        if (verdict !== 'undecided') {
          assert.equal(verdict, isLinearizable(operations, keyValueModel()) ? 'linearizable' : 'violation');
        }
      }),
      { numRuns: 1000 },
    );
    assert.ok(seen.linearizable > 0 && seen.violation > 0, JSON.stringify(seen));
  });

  test('does not call a conflict minimal if maxExplanationSteps ends its reduction', () => {
    const operations: Operation<CounterInput, CounterOutput>[] = [
      done(call(1, { type: 'get' as const }), 0, [0, 1]),
      done(call(1, { type: 'get' as const }), 7, [2, 3]),
    ];
    const explain = (maxExplanationSteps: number): unknown => {
      const result = checkLinearizability(operations, counterModel(), { maxExplanationSteps });
      assert.equal(result.verdict, 'violation');
      return { conflict: result.violation.conflict, isMinimal: result.violation.isMinimal };
    };
    assert.deepEqual(explain(1000), { conflict: 1, isMinimal: true });
    assert.deepEqual(explain(0), { conflict: 2, isMinimal: false });
  });

  test('counts the operations by outcome', () => {
    const write = { type: 'write' as const, value: 1 };
    const { statistics } = checkLinearizability(
      [
        done(call(1, write), null, [0, 1]),
        unknown(call(2, write), 0),
        { type: 'failed', process: 3, input: write, callAt: 0, returnAt: 1 },
      ],
      registerModel(),
    );
    const { operations, ok, failed, unknown: open, partitions } = statistics;
    assert.deepEqual(
      { operations, ok, failed, open, partitions },
      { operations: 3, ok: 1, failed: 1, open: 1, partitions: 1 },
    );
    assert.ok(statistics.steps > 0);
  });

  test('accepts an empty history', () => {
    const result = checkLinearizability([], keyValueModel());
    assert.deepEqual([result.verdict, result.statistics.partitions], ['linearizable', 0]);
  });

  test('rejects a return before its call, and times that are not finite', () => {
    const read = call(1, { type: 'read' as const });
    assert.throws(() => checkLinearizability([done(read, null, [2, 1])], registerModel()), {
      name: 'RangeError',
      message: /operation 0 is called at 2 and returns at 1/,
    });
    assert.throws(() => checkLinearizability([unknown(read, Number.NaN)], registerModel()), RangeError);
  });
});

describe('many operations with an unknown outcome', () => {
  test('are cheap if no read observed them', () => {
    const operations = [
      ...Array.from({ length: 2000 }, (_, n) => unknown(call(n, { type: 'write' as const, value: n }), n)),
      ...Array.from({ length: 200 }, (_, n) => done(call('r', { type: 'read' as const }), null, [n * 10, n * 10 + 5])),
    ];
    const result = checkLinearizability(operations, registerModel());
    assert.equal(result.verdict, 'linearizable');
    assert.ok(result.statistics.steps < 20_000, String(result.statistics.steps));
  });

  test('are interchangeable if their inputs are equal', () => {
    const operations = [
      ...Array.from({ length: 60 }, (_, n) => unknown(call(n, { type: 'add' as const, amount: 1 }), n)),
      done(call('r', { type: 'get' as const }), 31, [100, 101]),
      done(call('r', { type: 'get' as const }), 61, [102, 103]),
    ];
    const result = checkLinearizability(operations, counterModel());
    assert.equal(result.verdict, 'violation');
    assert.ok(result.statistics.steps < 20_000, String(result.statistics.steps));
  });
});
