/** Connects a state machine to the library without a whole node. */
import { LOG_IDENTITY } from '../../../testing/src/conformance/fixture.ts';
import type { StateMachine } from '../../src/base/ports/state-machine.ts';
import type { ApplierDeps } from '../../src/engine/apply/applier.ts';
import { CheckedCodec } from '../../src/engine/apply/checked-codec.ts';
import { ReplicatedState } from '../../src/engine/apply/replicated-state.ts';
import { textCodec } from './fake-ports.ts';

/** Wraps the state machine as a node does. Its requests are strings. */
export function wrapState(machine: StateMachine<unknown, unknown>): {
  readonly stateMachine: ReplicatedState;
  readonly codec: CheckedCodec;
} {
  const codec = new CheckedCodec(textCodec, machine, 1_000_000);
  return { stateMachine: new ReplicatedState(machine, codec), codec };
}

/** Like `wrapState`, but also opens the state machine. */
export async function openState(machine: StateMachine<unknown, unknown>): Promise<ReturnType<typeof wrapState>> {
  const wrapped = wrapState(machine);
  await wrapped.stateMachine.open(LOG_IDENTITY);
  return wrapped;
}

/** The callbacks of an applier that nothing observes. */
export const UNOBSERVED: Pick<
  ApplierDeps,
  'receiverOf' | 'endsCall' | 'onRequestFailed' | 'onDifference' | 'onApplied'
> = {
  receiverOf: () => null,
  endsCall: () => false,
  onRequestFailed: () => undefined,
  onDifference: () => undefined,
  onApplied: () => undefined,
};
