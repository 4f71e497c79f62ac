/** Histories from the literature, reconstructed from their descriptions, with their published verdicts. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { checkLinearizability } from '../../src/linearizability/check-linearizability.ts';
import { type Model, perKey } from '../../src/linearizability/model.ts';
import { counterModel } from '../../src/linearizability/models/counter.ts';
import { keyValueModel } from '../../src/linearizability/models/key-value.ts';
import { casRegisterModel, registerModel } from '../../src/linearizability/models/register.ts';
import type { Operation } from '../../src/linearizability/operation.ts';
import { appendModel } from './append-model.ts';
import { isLinearizable } from './brute-force.ts';
import { call, done, failed, unknown } from './operations.ts';
import { queueModel } from './queue-model.ts';

type Verdict = 'linearizable' | 'violation';

/** Asserts that the checker and a brute-force search both return the expected verdict. */
function expectVerdict<Input, Output, State>(
  verdict: Verdict,
  name: string,
  model: Model<Input, Output, State>,
  operations: readonly Operation<Input, Output>[],
): void {
  test(`${verdict}: ${name}`, () => {
    assert.equal(checkLinearizability(operations, model).verdict, verdict);
    const groups = model.partition?.(operations) ?? [{ operations }];
    const isOrdered = groups.every((group) => isLinearizable(group.operations, model));
    assert.equal(isOrdered ? 'linearizable' : 'violation', verdict);
  });
}

const enqueue = (value: string, queue = 'q') => ({ type: 'enqueue' as const, value, queue });
const dequeue = (queue = 'q') => ({ type: 'dequeue' as const, queue });
const read = { type: 'read' as const };
const write = (value: number) => ({ type: 'write' as const, value });
const cas = (from: number | null, to: number) => ({ type: 'cas' as const, from, to });
const put = (key: string, value: number) => ({ type: 'put' as const, key, value });
const get = (key: string) => ({ type: 'get' as const, key });
const change = (type: 'put' | 'append', value: string) => ({ type, key: 'x', value });
const list = (prefix: string) => ({ type: 'list' as const, prefix });
const add = { type: 'add' as const, amount: 1 };
const total = { type: 'get' as const };

describe('Herlihy and Wing 1990, queues', () => {
  const queue = queueModel();
  expectVerdict('linearizable', 'H1, two enqueues overlap and are dequeued in either order', queue, [
    done(call('A', enqueue('x')), null, [1, 4]),
    done(call('B', enqueue('y')), null, [2, 3]),
    done(call('B', dequeue()), 'x', [5, 6]),
    done(call('A', dequeue()), 'y', [7, 8]),
    unknown(call('A', enqueue('z')), 9),
  ]);
  expectVerdict('violation', 'H2, the second of two enqueues comes out first', queue, [
    done(call('A', enqueue('x')), null, [1, 2]),
    done(call('B', enqueue('y')), null, [3, 5]),
    done(call('A', dequeue()), 'y', [4, 6]),
  ]);
  expectVerdict('linearizable', 'H3, an enqueue that has not returned is dequeued', queue, [
    unknown(call('A', enqueue('x')), 1),
    done(call('B', dequeue()), 'x', [2, 3]),
  ]);
  expectVerdict('violation', 'H4, one element is dequeued twice', queue, [
    done(call('A', enqueue('x')), null, [1, 3]),
    done(call('B', enqueue('y')), null, [2, 4]),
    done(call('A', dequeue()), 'y', [5, 7]),
    done(call('C', dequeue()), 'y', [6, 8]),
  ]);
  expectVerdict(
    'violation',
    'two queues, each with an order of its own, but not in real time',
    perKey(queue, (i) => i.queue ?? ''),
    [
      done(call('A', enqueue('x', 'p')), null, [1, 2]),
      done(call('B', enqueue('y', 'q')), null, [3, 4]),
      done(call('A', enqueue('x', 'q')), null, [5, 6]),
      done(call('B', enqueue('y', 'p')), null, [7, 8]),
      done(call('A', dequeue('p')), 'y', [9, 10]),
      done(call('B', dequeue('q')), 'x', [11, 12]),
    ],
  );
});

describe('Herlihy and Wing 1990, registers', () => {
  expectVerdict('linearizable', 'a read sees a write that overlaps it, or not', registerModel(0), [
    done(call('A', write(1)), null, [1, 10]),
    done(call('B', read), 0, [2, 3]),
    done(call('C', read), 1, [4, 5]),
  ]);
  expectVerdict('violation', 'a write is seen, and then no longer seen', registerModel(0), [
    done(call('A', write(1)), null, [1, 10]),
    done(call('B', read), 1, [2, 3]),
    done(call('C', read), 0, [4, 5]),
  ]);
});

describe('Lowe 2017, long operations', () => {
  const long = done(call('A', write(1)), null, [0, 100]);
  const others = [2, 3, 4, 5].map((value) => done(call('B', write(value)), null, [value * 10, value * 10 + 5]));
  expectVerdict(
    'linearizable',
    'an operation that runs long may take effect between any of the others',
    registerModel(0),
    [
      long,
      ...others,
      done(call('C', read), 3, [36, 38]),
      done(call('C', read), 1, [46, 48]),
      done(call('C', read), 5, [56, 58]),
    ],
  );
  expectVerdict('violation', 'a long operation takes effect twice', registerModel(0), [
    long,
    ...others,
    done(call('C', read), 1, [26, 28]),
    done(call('C', read), 1, [46, 48]),
  ]);
});

describe('Knossos and Jepsen', () => {
  expectVerdict('violation', 'a stale read from a deposed leader', casRegisterModel(), [
    done(call(1, write(1)), null, [0, 5]),
    done(call(2, cas(1, 2)), true, [6, 12]),
    done(call(3, read), 1, [13, 15]),
  ]);
  expectVerdict('linearizable', 'the same read while the new value is being written', casRegisterModel(), [
    done(call(1, write(1)), null, [0, 5]),
    done(call(2, cas(1, 2)), true, [6, 14]),
    done(call(3, read), 1, [13, 15]),
  ]);
  expectVerdict(
    'violation',
    'two cas operations from the same value both succeed: a lost update',
    casRegisterModel(0),
    [done(call(1, cas(0, 1)), true, [0, 5]), done(call(2, cas(0, 2)), true, [1, 6])],
  );
  expectVerdict(
    'violation',
    'a cas that fails although the expected value was present throughout',
    casRegisterModel(0),
    [done(call(1, cas(0, 1)), false, [0, 5]), done(call(2, read), 0, [6, 7])],
  );
  expectVerdict('linearizable', 'a write that timed out is seen much later', registerModel(0), [
    unknown(call(1, write(1)), 0),
    done(call(2, read), 0, [5, 6]),
    done(call(3, write(2)), null, [7, 8]),
    done(call(2, read), 2, [9, 10]),
    done(call(2, read), 1, [100, 101]),
  ]);
  expectVerdict('violation', 'a write that timed out is seen and then vanishes', registerModel(0), [
    unknown(call(1, write(1)), 0),
    done(call(2, read), 1, [5, 6]),
    done(call(2, read), 0, [7, 8]),
  ]);
  expectVerdict('violation', 'a write that timed out takes effect twice', registerModel(0), [
    unknown(call(1, write(1)), 0),
    done(call(2, read), 1, [5, 6]),
    done(call(3, write(2)), null, [7, 8]),
    done(call(2, read), 1, [9, 10]),
  ]);
  expectVerdict('violation', 'a write that definitely failed is seen', registerModel(0), [
    failed(call(1, write(1)), [0, 5]),
    done(call(2, read), 1, [6, 7]),
  ]);
  expectVerdict('violation', 'a write is seen before it is called', registerModel(0), [
    done(call(2, read), 1, [0, 1]),
    done(call(1, write(1)), null, [2, 3]),
  ]);
});

describe('Porcupine', () => {
  expectVerdict('linearizable', 'reads of the old and the new value during a write', registerModel(0), [
    done(call(0, write(100)), null, [0, 100]),
    done(call(1, read), 100, [25, 75]),
    done(call(2, read), 0, [30, 60]),
  ]);
  expectVerdict('violation', 'a read of the old value after one of the new value', registerModel(0), [
    done(call(0, write(200)), null, [0, 100]),
    done(call(1, read), 200, [10, 30]),
    done(call(2, read), 0, [40, 90]),
  ]);
  const appends = [
    done(call(0, change('put', 'a')), null, [0, 10]),
    done(call(1, change('append', 'b')), null, [11, 20]),
    done(call(2, change('append', 'c')), null, [12, 21]),
  ] as const;
  expectVerdict('linearizable', 'appends that overlap, in one of the two orders', appendModel(), [
    ...appends,
    done(call(3, get('x')), 'acb', [22, 23]),
    done(call(3, get('y')), '', [24, 25]),
  ]);
  expectVerdict('violation', 'the same appends seen in both orders', appendModel(), [
    ...appends,
    done(call(3, get('x')), 'acb', [22, 23]),
    done(call(4, get('x')), 'abc', [22, 23]),
  ]);
  expectVerdict('violation', 'an append that is lost', appendModel(), [
    ...appends,
    done(call(3, get('x')), 'ab', [22, 23]),
  ]);
});

describe('anomalies of stores and counters', () => {
  expectVerdict('violation', 'read skew: two lists see two writes in different orders', keyValueModel(), [
    done(call(1, put('a/1', 1)), null, [0, 10]),
    done(call(2, put('a/2', 2)), null, [0, 10]),
    done(call(3, list('a/')), [['a/1', 1]], [1, 9]),
    done(call(4, list('a/')), [['a/2', 2]], [1, 9]),
  ]);
  expectVerdict('linearizable', 'two lists see two writes in the same order', keyValueModel(), [
    done(call(1, put('a/1', 1)), null, [0, 10]),
    done(call(2, put('a/2', 2)), null, [0, 10]),
    done(call(3, list('a/')), [['a/1', 1]], [1, 9]),
    done(
      call(4, list('a/')),
      [
        ['a/1', 1],
        ['a/2', 2],
      ],
      [1, 9],
    ),
  ]);
  expectVerdict('violation', 'a list misses a key that a get has seen', keyValueModel(), [
    unknown(call(1, put('a/1', 1)), 0),
    done(call(2, get('a/1')), 1, [1, 2]),
    done(call(2, list('')), [], [3, 4]),
  ]);
  expectVerdict('linearizable', 'keys are independent where no list sees them together', keyValueModel(), [
    done(call(1, put('a', 1)), null, [0, 1]),
    done(call(1, put('b', 1)), null, [2, 3]),
    done(call(2, get('b')), 1, [2, 4]),
    done(call(2, get('a')), 1, [5, 6]),
  ]);
  expectVerdict('violation', 'an addition that is applied twice', counterModel(), [
    done(call(1, add), 1, [0, 5]),
    done(call(2, total), 2, [6, 7]),
  ]);
  expectVerdict('violation', 'an addition of unknown outcome that is applied twice', counterModel(), [
    unknown(call(1, add), 0),
    done(call(2, total), 1, [1, 2]),
    done(call(2, total), 2, [3, 4]),
  ]);
  expectVerdict('violation', 'two additions that return the same value: a lost update', counterModel(), [
    done(call(1, add), 1, [0, 5]),
    done(call(2, add), 1, [1, 6]),
  ]);
});
