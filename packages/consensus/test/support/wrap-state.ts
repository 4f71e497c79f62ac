/** Connects a state machine to the library without a whole node. */
import type { ApplierDeps } from '../../src/apply/applier.ts';
import { CheckedCodec } from '../../src/apply/checked-codec.ts';
import { SessionStateMachine } from '../../src/apply/session-state-machine.ts';
import type { StateMachine } from '../../src/ports/state-machine.ts';
import { textCodec } from './fake-ports.ts';

/** Wraps the state machine as a node does. Its requests are strings. */
export function wrapState(machine: StateMachine<unknown, unknown>): {
  readonly stateMachine: SessionStateMachine;
  readonly codec: CheckedCodec;
} {
  const codec = new CheckedCodec(textCodec, machine, 1_000_000);
  return { stateMachine: new SessionStateMachine(machine, codec), codec };
}

/** The callbacks of an applier that nothing observes. */
export const UNOBSERVED: Pick<ApplierDeps, 'snapshots' | 'claim' | 'onRequestFailed' | 'onApplied' | 'onEntryEnd'> = {
  snapshots: () => ({ nextIndex: Number.POSITIVE_INFINITY, barrier: null }),
  claim: () => null,
  onRequestFailed: () => undefined,
  onApplied: () => undefined,
  onEntryEnd: () => undefined,
};
