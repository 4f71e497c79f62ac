/** Compares the checker with a brute-force search on small random histories of every model. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { fc } from '../../../../test/support/fast-check.ts';
import { checkLinearizability } from '../../src/linearizability/check-linearizability.ts';
import type { CheckResult } from '../../src/linearizability/check-result.ts';
import { accepted, type Model, REJECTED } from '../../src/linearizability/model.ts';
import { counterModel } from '../../src/linearizability/models/counter.ts';
import { keyValueModel } from '../../src/linearizability/models/key-value.ts';
import { casRegisterModel, registerModel } from '../../src/linearizability/models/register.ts';
import type { Operation } from '../../src/linearizability/operation.ts';
import { isExplainedBy, isLinearizable } from './brute-force.ts';
import { casRegisters, counters, registers, stores } from './objects.ts';
import { type HistoryShape, histories } from './random-histories.ts';

const RUNS = 4000;

type TimedSum = Readonly<Record<'sum' | 'timeMs', number>>;

/** Covers `appliedAt`, which no built-in model has. The input is the amount to add. */
const timedCounterModel: Model<number, TimedSum, TimedSum> = {
  name: 'timed counter',
  initial: () => ({ sum: 0, timeMs: 0 }),
  step: ({ sum, timeMs }, amount, output = { sum: sum + amount, timeMs }) =>
    output.sum === sum + amount && output.timeMs >= timeMs ? accepted(output) : REJECTED,
  key: ({ sum, timeMs }) => `${sum} ${timeMs}`,
  isReadOnly: () => false,
  appliedAt: (_amount, { timeMs }) => timeMs,
  describe: (amount) => `add ${amount}`,
  describeState: ({ sum }) => String(sum),
};

const timedCounters: HistoryShape<number, TimedSum> = {
  input: fc.constantFrom(-1, 0, 1),
  output: fc.record({ sum: fc.nat(1), timeMs: fc.nat(12) }),
  createObject: () => {
    let sum = 0;
    return (amount, timeMs) => {
      sum += amount;
      return { sum, timeMs };
    };
  },
};

describe('the checker agrees with a brute-force search', () => {
  agrees('registers', registerModel(), registers);
  agrees('compare-and-set registers', casRegisterModel(), casRegisters);
  agrees('counters', counterModel(), counters);
  agrees('key-value stores', keyValueModel(), stores);
  agrees('counters that report when they applied an operation', timedCounterModel, timedCounters);
});

function agrees<Input, Output, State>(
  name: string,
  model: Model<Input, Output, State>,
  shape: HistoryShape<Input, Output>,
): void {
  test(`on ${name}`, async () => {
    const seen = { linearizable: 0, violation: 0, undecided: 0 };
    await fc.assert(
      fc.property(histories(shape), (operations) => {
        const result = checkLinearizability(operations, model);
        seen[result.verdict] += 1;
        assert.equal(result.verdict, isLinearizable(operations, model) ? 'linearizable' : 'violation');
        assertProven(result, operations, model);
      }),
      { numRuns: RUNS },
    );
    // Both verdicts must be common enough for the comparison to be meaningful.
    assert.ok(seen.linearizable > RUNS / 10 && seen.violation > RUNS / 10, JSON.stringify(seen));
  });
}

/** Verifies the evidence for a verdict: a valid order, or a smaller history that is also a violation. */
function assertProven<Input, Output, State>(
  result: CheckResult<Input, Output>,
  operations: readonly Operation<Input, Output>[],
  model: Model<Input, Output, State>,
): void {
  if (result.verdict === 'violation') {
    const { violation } = result;
    assert.equal(violation.isMinimal, true);
    assert.ok(violation.operations.some(({ role }) => role === 'stuck'));
    // The outcomes of all other operations are irrelevant, except those that report having had no effect.
    const conflict = violation.operations.filter(({ role }) => role === 'placed' || role === 'stuck');
    assert.equal(conflict.length, violation.conflict);
    const processes = new Set(conflict.map(({ operation }) => operation.process));
    const others = operations.filter((operation) => {
      const output = operation.type === 'ok' ? operation.output : undefined;
      const isIdle = operation.type === 'failed' || model.isReadOnly(operation.input, output);
      return !isIdle && !processes.has(operation.process);
    });
    const open = [...conflict.map(({ operation }) => operation), ...others.map(openOf)];
    assert.equal(isLinearizable(open, model), false);
  } else if (result.verdict === 'linearizable') {
    const possible = operations.filter(({ type }) => type !== 'failed');
    const partitions = model.partition?.(possible) ?? [{ name: 'the whole history', operations: possible }];
    assert.equal(result.linearizations.length, partitions.length);
    assert.equal(partitions.flatMap((partition) => partition.operations).length, possible.length);
    for (const { partition, order } of result.linearizations) {
      const own = partitions.find(({ name }) => name === partition)?.operations ?? [];
      assert.ok(isExplainedBy(new Set(own), order, model));
    }
  }
}

function openOf<Input, Output>({ process, input, callAt }: Operation<Input, Output>): Operation<Input, Output> {
  return { type: 'unknown', process, input, callAt };
}
