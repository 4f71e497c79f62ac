/** Checks every model on a history of realistic size: 10,000 operations on 5 keys. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { checkLinearizability } from '../../src/linearizability/check-linearizability.ts';
import { type Model, perKey } from '../../src/linearizability/model.ts';
import { type CounterInput, type CounterOutput, counterModel } from '../../src/linearizability/models/counter.ts';
import {
  type CasRegisterInput,
  casRegisterModel,
  type RegisterInput,
  registerModel,
} from '../../src/linearizability/models/register.ts';
import type { Scalar } from '../../src/linearizability/models/scalar.ts';
import type { OkOperation, Operation } from '../../src/linearizability/operation.ts';
import { isExplainedBy } from './brute-force.ts';
import { largeHistoryOf, type Workload } from './large-histories.ts';
import { casRegisters, counters, registers } from './objects.ts';
import type { Respond } from './random-histories.ts';

const SIZE = { seed: 1, operations: 10_000, keys: 5, clients: 15 };
const KEYS = ['a', 'b', 'c', 'd', 'e'] as const;

type Keyed<Input> = Input & { readonly key: string };

interface Case<Input, Output, State> {
  /** Fraction of operations with an unknown outcome. High values are expensive for counters. */
  readonly unknown: number;
  readonly model: Model<Input, Output, State>;
  readonly workload: () => Workload<Input, Output>;
  /** Returns a wrong output for the operation, or `null` if it does not apply to this kind of operation. */
  readonly spoil: (operation: OkOperation<Input, Output>) => Output | null;
}

/** Creates an independent object for each key. */
function respondPerKey<StepArgs, Input extends StepArgs, Output>(
  create: () => Respond<StepArgs, Output>,
  keyOf: (input: Input) => string,
): Respond<Input, Output> {
  const objects = new Map<string, Respond<StepArgs, Output>>();
  return (input, timeMs) => {
    const object = objects.get(keyOf(input)) ?? create();
    objects.set(keyOf(input), object);
    return object(input, timeMs);
  };
}

function pick<Value>(random: () => number, values: readonly [Value, ...Value[]]): Value {
  return values[Math.floor(random() * values.length)] ?? values[0];
}

const keyOf = ({ key }: { readonly key: string }): string => key;

const register: Case<Keyed<RegisterInput>, Scalar, Scalar> = {
  unknown: 0.05,
  model: perKey(registerModel(), ({ key }: Keyed<RegisterInput>) => key),
  workload: () => ({
    call: (random, n) => {
      const key = pick(random, KEYS);
      return random() < 0.5 ? { type: 'read', key } : { type: 'write', value: n, key };
    },
    respond: respondPerKey<RegisterInput, Keyed<RegisterInput>, Scalar>(registers.createObject, keyOf),
  }),
  spoil: ({ input }) => (input.type === 'read' ? -1 : null),
};

const casRegister: Case<Keyed<CasRegisterInput>, Scalar, Scalar> = {
  unknown: 0.05,
  model: perKey(casRegisterModel(), ({ key }: Keyed<CasRegisterInput>) => key),
  workload: () => {
    return {
      // Most recently written values have already been overwritten.
      call: (random, n) => {
        const key = pick(random, KEYS);
        const kind = random();
        if (kind < 0.4) {
          return { type: 'read', key };
        }
        if (kind < 0.6) {
          return { type: 'write', value: n, key };
        }
        return { type: 'cas', from: n - Math.ceil(random() * 40), to: n, key };
      },
      respond: respondPerKey<CasRegisterInput, Keyed<CasRegisterInput>, Scalar>(casRegisters.createObject, keyOf),
    };
  },
  spoil: ({ input, output }) => (input.type === 'cas' && output === false ? true : null),
};

const counter: Case<Keyed<CounterInput>, number | null, number> = {
  unknown: 0.01,
  model: perKey(counterModel(), ({ key }: Keyed<CounterInput>) => key),
  workload: () => {
    const object = respondPerKey<CounterInput, Keyed<CounterInput>, CounterOutput>(counters.createObject, keyOf);
    return {
      call: (random) => {
        const key = pick(random, KEYS);
        return random() < 0.4 ? { type: 'get', key } : { type: 'add', amount: pick(random, [1, 1, 2, -1]), key };
      },
      // Half of the additions return the new value.
      respond: (input, timeMs) => {
        const value = object(input, timeMs);
        return input.type === 'add' && input.key < 'c' ? null : value;
      },
    };
  },
  spoil: ({ input, output }) => (input.type === 'get' && output !== null ? output + 10_000 : null),
};

function holds<Input, Output, State>(
  name: string,
  { unknown, model, workload, spoil }: Case<Input, Output, State>,
): void {
  describe(`10,000 operations of 15 clients on 5 keys, ${unknown * 100} % of unknown outcome: ${name}`, () => {
    const operations = largeHistoryOf({ ...SIZE, unknown }, workload());

    test('finds a valid order', () => {
      const result = checkLinearizability(operations, model);
      assert.equal(result.verdict, 'linearizable');
      assert.equal(result.linearizations.length, 5);
      const partitions = model.partition?.(operations) ?? [];
      for (const { partition, order } of result.linearizations) {
        const own = partitions.find((candidate) => candidate.name === partition)?.operations ?? [];
        assert.ok(isExplainedBy(new Set(own), order, model), partition);
      }
    });

    test('reports a violation when one late output is wrong', () => {
      const result = checkLinearizability(withWrongAnswer(operations, spoil), model);
      assert.equal(result.verdict, 'violation');
      assert.ok(result.violation.operations.some(({ role }) => role === 'stuck'));
    });
  });
}

function withWrongAnswer<Input, Output>(
  operations: readonly Operation<Input, Output>[],
  spoil: (operation: OkOperation<Input, Output>) => Output | null,
): readonly Operation<Input, Output>[] {
  const position = operations.findLastIndex((operation, index) => {
    return index < operations.length * 0.8 && operation.type === 'ok' && spoil(operation) !== null;
  });
  const victim = operations[position];
  assert.ok(victim?.type === 'ok');
  const output = spoil(victim);
  assert.ok(output !== null);
  return operations.with(position, { ...victim, output });
}

holds('registers', register);
holds('compare-and-set registers', casRegister);
holds('counters', counter);
