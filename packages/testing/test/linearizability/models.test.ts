/** Tests of the single steps of each model, and of how models partition histories. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { fc } from '../../../../test/support/fast-check.ts';
import { checkLinearizability } from '../../src/linearizability/check-linearizability.ts';
import { type Model, perKey } from '../../src/linearizability/model.ts';
import { counterModel } from '../../src/linearizability/models/counter.ts';
import { keyValueModel } from '../../src/linearizability/models/key-value.ts';
import type { KeyValueInput, KeyValueOutput } from '../../src/linearizability/models/key-value-operations.ts';
import { casRegisterModel, registerModel } from '../../src/linearizability/models/register.ts';
import type { Operation } from '../../src/linearizability/operation.ts';
import { casRegisters, counters, registers, stores } from './objects.ts';
import { call, done, failed, unknown } from './operations.ts';
import type { HistoryShape } from './random-histories.ts';

describe('every model agrees with a reference object used by one client', () => {
  follows('register', registerModel(), registers);
  follows('compare-and-set register', casRegisterModel(), casRegisters);
  follows('counter', counterModel(), counters);
  follows('key-value store', keyValueModel(), stores);
});

/** Asserts that the model accepts the correct output, rejects others, and reaches the same state for an unknown one. */
function follows<Input, Output, State>(
  name: string,
  model: Model<Input, Output, State>,
  { input, output, createObject }: HistoryShape<Input, Output>,
): void {
  test(name, async () => {
    let rejected = 0;
    await fc.assert(
      fc.property(fc.array(fc.tuple(input, output), { maxLength: 20 }), (calls) => {
        const respond = createObject();
        let state = model.initial();
        for (const [timeMs, [input, other]] of calls.entries()) {
          const right = respond(input, timeMs);
          const step = model.step(state, input, right);
          assert.ok(step.ok, `${JSON.stringify(input)} → ${JSON.stringify(right)} in ${model.describeState(state)}`);
          const wrong = model.step(state, input, other);
          // Any other accepted output must be equivalent to the correct one.
          if (!wrong.ok) {
            rejected += 1;
          } else if (model.isReadOnly(input, undefined)) {
            assert.deepEqual(normal(other), normal(right));
          }
          assert.equal(typeof model.describe(input, right), 'string');
          assert.match(model.describe(input, undefined), /\?/);
          state = step.state;
        }
      }),
      { numRuns: 500 },
    );
    assert.ok(rejected > 100, String(rejected));
  });
}

/** Normalizes an output, ignoring the order of a list. */
function normal(output: unknown): unknown {
  return Array.isArray(output) ? output.toSorted() : output;
}

describe('the key-value model', () => {
  const model = keyValueModel();
  const put = (key: string) =>
    done<KeyValueInput, KeyValueOutput>(call(key, { type: 'put', key, value: 1 }), null, [0, 1]);
  const list = (prefix: string, ...keys: readonly string[]) =>
    done<KeyValueInput, KeyValueOutput>(
      call('l', { type: 'list', prefix }),
      keys.map((key) => [key, 1] as const),
      [2, 3],
    );
  const split = (...operations: readonly Operation<KeyValueInput, KeyValueOutput>[]) =>
    (model.partition?.(operations) ?? []).map((partition) => [partition.name, partition.operations.length]);

  test('splits a history by key', () => {
    assert.deepEqual(split(put('a'), put('b'), put('a')), [
      ['key "a"', 2],
      ['key "b"', 1],
    ]);
  });

  test('groups only the keys that a list covers', () => {
    assert.deepEqual(split(put('a/1'), put('b/1'), put('a/2'), list('a/')), [
      ['keys listed as a/*', 3],
      ['key "b/1"', 1],
    ]);
  });

  test('groups the keys of overlapping lists', () => {
    assert.deepEqual(split(put('a/1'), put('a/b/1'), put('c'), list('a/'), list('a/b/')), [
      ['keys listed as a/*, a/b/*', 4],
      ['key "c"', 1],
    ]);
  });

  test('groups a list with the keys that it returns, even outside its prefix', () => {
    assert.deepEqual(split(put('x'), list('a/', 'x')), [['keys listed as a/*', 2]]);
  });

  test('rejects a list with a duplicate key, a foreign key or a null value, and an output that is not a list', () => {
    const state = new Map([
      ['a/1', 1],
      ['b/1', 1],
    ]);
    const step = (output: KeyValueOutput) => model.step(state, { type: 'list', prefix: 'a/' }, output).ok;
    assert.equal(step([['a/1', 1]]), true);
    assert.deepEqual(
      [
        step([]),
        step([
          ['a/1', 1],
          ['a/1', 1],
        ]),
        step([
          ['a/1', 1],
          ['b/1', 1],
        ]),
        step([
          ['a/1', 1],
          ['a/2', null],
        ]),
        step(null),
      ],
      [false, false, false, false, false],
    );
  });

  test('names the wrong key even if lists group many keys', () => {
    const read = done<KeyValueInput, KeyValueOutput>(call('r', { type: 'get', key: 'a/2' }), null, [4, 5]);
    const result = checkLinearizability([put('a/1'), put('a/2'), list('a/', 'a/1', 'a/2'), read], model);
    assert.equal(result.verdict, 'violation');
    assert.equal(result.violation.partition, 'key "a/2"');
  });

  test('shows a list that is wrong about one key as a read of that key', () => {
    const result = checkLinearizability([put('a/1'), put('a/2'), list('a/', 'a/1')], model);
    assert.equal(result.verdict, 'violation');
    const stuck = result.violation.operations.find(({ role }) => role === 'stuck');
    assert.equal(stuck?.label, 'list a/*: a/2 → none');
  });
});

describe('perKey', () => {
  const model = perKey(registerModel(), ({ type }) => type);

  test('partitions by key in order of first use, without failed operations', () => {
    const result = checkLinearizability(
      [
        done(call(1, { type: 'read' as const }), null, [0, 1]),
        done(call(1, { type: 'write' as const, value: 1 }), null, [2, 3]),
        failed(call(1, { type: 'read' as const }), [4, 5]),
        unknown(call(1, { type: 'write' as const, value: 2 }), 6),
      ],
      model,
    );
    assert.equal(result.verdict, 'linearizable');
    assert.deepEqual(result.linearizations.map(({ partition }) => partition).toSorted(), ['key "read"', 'key "write"']);
  });

  test('includes the key in the description of an operation', () => {
    assert.equal(model.describe({ type: 'read' }, 3), 'read: read → 3');
    assert.equal(model.name, 'register per key');
  });
});
