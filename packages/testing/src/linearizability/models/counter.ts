/** The sequential specification of a counter, for the linearizability checker. */
import { accepted, type Model, REJECTED } from '../model.ts';

/** Reads the counter or adds to it. */
export type CounterInput = { readonly type: 'get' } | { readonly type: 'add'; readonly amount: number };

/**
 * The output of a `get` is the value. The output of an `add` is the new value, or `null` if the service does not return
 * it.
 */
export type CounterOutput = number | null;

/** Returns the model of a counter. It detects additions that were lost or applied twice. */
export function counterModel(initialValue = 0): Model<CounterInput, CounterOutput, number> {
  return {
    name: 'counter',
    initial: () => initialValue,
    step(state, input, output) {
      const value = input.type === 'add' ? state + input.amount : state;
      const hasNoOutput = output === undefined || (output === null && input.type === 'add');
      return hasNoOutput || output === value ? accepted(value) : REJECTED;
    },
    key: (state) => state,
    isReadOnly: (input) => input.type === 'get',
    describe(input, output) {
      const label = input.type === 'add' ? `add ${input.amount}` : 'get';
      return output === null ? label : `${label} → ${output ?? '?'}`;
    },
    describeState: (state) => String(state),
  };
}
