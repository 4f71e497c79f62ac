/** Invariants that are checked after every step, also in production. A violation stops the node permanently. */
import type { CoreState } from './state.ts';

/** Identifies an invariant. docs/internals/invariants.md describes each one. */
export type InvariantId = 'I1' | 'I2' | 'I3' | 'I4' | 'I5' | 'I6' | 'I7' | 'I8' | 'I9' | 'I10' | 'I11' | 'I12';

/**
 * Thrown when a bug, a faulty disk or a faulty peer has led to an impossible state. The node must not write or send
 * anything afterwards.
 */
export class InvariantViolation extends Error {
  readonly invariant: InvariantId;

  constructor(invariant: InvariantId, details: string) {
    super(`invariant ${invariant} violated: ${details}`);
    this.name = 'InvariantViolation';
    this.invariant = invariant;
  }
}

export function invariant(condition: boolean, id: InvariantId, details: () => string): asserts condition {
  if (!condition) {
    throw new InvariantViolation(id, details());
  }
}

/** Marks the unreachable default of an exhaustive switch. */
export function assertNever(value: never): never {
  throw new InvariantViolation('I10', `unexpected ${JSON.stringify(value)}`);
}

/** The values that must never decrease, as of the previous call to `checkState`. */
export interface Watermark {
  term: number;
  commitIndex: number;
  appliedIndex: number;
  purgedIndex: number;
}

/**
 * Runs the constant-time invariant checks, then updates `before` to the current values. The checks throw directly
 * instead of calling `invariant()`: they run several times per write, and the `details` closures would account for most
 * of a step's allocations.
 */
export function checkState(state: CoreState, before: Watermark): void {
  const { hardState, commitIndex, durableIndex, snapshot } = state;
  const { lastIndex, lastTerm, purged } = state.log;
  const appliedIndex = state.applied.index;
  const applied = Math.max(appliedIndex, state.installing?.meta.lastLogId.index ?? 0);
  if (hardState.term < before.term) {
    throw new InvariantViolation('I2', `term went from ${before.term} to ${hardState.term}`);
  }
  if (commitIndex < before.commitIndex) {
    throw new InvariantViolation('I3', `commit index went from ${before.commitIndex} to ${commitIndex}`);
  }
  if (appliedIndex < before.appliedIndex) {
    throw new InvariantViolation('I4', `applied index went from ${before.appliedIndex} to ${appliedIndex}`);
  }
  if (purged.index < before.purgedIndex) {
    throw new InvariantViolation('I5', `purged went from ${before.purgedIndex} to ${purged.index}`);
  }
  if (purged.index > applied || snapshot.index > applied || applied > commitIndex) {
    const positions = `purged ${purged.index}, snapshot ${snapshot.index}, applied ${applied}, commit ${commitIndex}`;
    throw new InvariantViolation('I5', `expected purged and snapshot <= applied <= commit, but found ${positions}`);
  }
  if (commitIndex > lastIndex || durableIndex > lastIndex) {
    const positions = `commit ${commitIndex}, durable ${durableIndex}, last ${lastIndex}`;
    throw new InvariantViolation('I6', `expected commit and durable <= last, but found ${positions}`);
  }
  if (lastTerm > hardState.term) {
    throw new InvariantViolation('I7', `last term ${lastTerm} > ${hardState.term}`);
  }
  checkLeader(state);
  before.term = hardState.term;
  before.commitIndex = commitIndex;
  before.appliedIndex = appliedIndex;
  before.purgedIndex = purged.index;
}

function checkLeader({ role, nodeId, leaderId, hardState, log }: CoreState): void {
  if (role.name !== 'leader') {
    return;
  }
  const { term, blankIndex } = role.leader;
  if (leaderId !== nodeId || term !== hardState.term) {
    const others = `the current term is ${hardState.term} and its leader is ${String(leaderId)}`;
    throw new InvariantViolation('I8', `node ${nodeId} leads term ${term}, but ${others}`);
  }
  if (log.lastIndex < blankIndex || log.lastTerm !== term) {
    throw new InvariantViolation('I9', `the leader's log ends at ${log.lastIndex}, its blank entry is ${blankIndex}`);
  }
}
