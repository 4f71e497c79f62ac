/** Generates small random histories that are correct or nearly correct. */
import { fc } from '../../../../test/support/fast-check.ts';
import type { Operation } from '../../src/linearizability/operation.ts';

/** A straightforward mutable implementation to compare a model with. */
export type Respond<Input, Output> = (input: Input, timeMs: number) => Output;

export interface HistoryShape<Input, Output> {
  readonly input: fc.Arbitrary<Input>;
  /** Wrong outputs to substitute for correct ones. */
  readonly output: fc.Arbitrary<Output>;
  readonly createObject: () => Respond<Input, Output>;
}

interface Plan<Input, Output> {
  readonly input: Input;
  readonly callAt: number;
  readonly pointAfter: number;
  readonly returnAfter: number;
  readonly fate: 'ok' | 'failed' | 'unknown' | 'lost';
  readonly wrongOutput: Output | null;
}

/**
 * Executes operations one at a time, and then replaces some outputs. An operation with an unknown outcome may take
 * effect on time, late or never.
 */
export function histories<Input, Output>(
  shape: HistoryShape<Input, Output>,
): fc.Arbitrary<readonly Operation<Input, Output>[]> {
  const plan: fc.Arbitrary<Plan<Input, Output>> = fc.record({
    input: shape.input,
    callAt: fc.nat(8),
    pointAfter: fc.nat(4),
    returnAfter: fc.nat(4),
    fate: fc.oneof(
      { weight: 7, arbitrary: fc.constant<'ok'>('ok') },
      { weight: 1, arbitrary: fc.constant<'failed'>('failed') },
      { weight: 2, arbitrary: fc.constant<'unknown'>('unknown') },
      { weight: 1, arbitrary: fc.constant<'lost'>('lost') },
    ),
    wrongOutput: fc.oneof({ weight: 4, arbitrary: fc.constant(null) }, { weight: 1, arbitrary: shape.output }),
  });
  return fc.array(plan, { minLength: 1, maxLength: 7 }).map((plans) => execute(plans, shape.createObject()));
}

function execute<Input, Output>(
  plans: readonly Plan<Input, Output>[],
  respond: Respond<Input, Output>,
): readonly Operation<Input, Output>[] {
  const inOrder = plans.toSorted((a, b) => a.callAt + a.pointAfter - (b.callAt + b.pointAfter));
  return inOrder.map((plan, index): Operation<Input, Output> => {
    const { input, callAt, pointAfter, returnAfter, fate } = plan;
    const call = { process: index, input, callAt };
    const returnAt = callAt + pointAfter + returnAfter;
    if (fate === 'lost') {
      return { ...call, type: 'unknown' };
    }
    if (fate === 'failed') {
      return { ...call, type: 'failed', returnAt };
    }
    const output = respond(input, callAt + pointAfter);
    if (fate === 'unknown') {
      return { ...call, type: 'unknown' };
    }
    return { ...call, type: 'ok', output: plan.wrongOutput ?? output, returnAt };
  });
}
