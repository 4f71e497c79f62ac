/** The moves available to the search, and the partial-order reduction that limits them to some parts of the state. */
import type { Target } from './open-operations.ts';
import type { Transitions } from './transitions.ts';
import { type PartTable, SEVERAL_PARTS } from './transitions.ts';

/** The placement of one operation. */
export interface Move {
  /** The index of a required operation, or of a class of open operations. */
  readonly index: number;
  readonly isOpen: boolean;
  /** The state after the move. */
  readonly stateId: number;
  /**
   * For an open operation, the state before it. The next move must then be impossible in that state or lead to a
   * different result there, because otherwise the open operation was unnecessary. `null` if there is no such
   * constraint.
   */
  readonly neededSince: number | null;
}

/** A required operation that was called before any remaining operation returned. */
export interface Candidate<Input, Output> {
  readonly index: number;
  readonly target: Target<Input, Output>;
  /** Event number of its return. */
  readonly returnEvent: number;
  /** The state after it, or `NO_STATE` if it cannot come next. */
  readonly stateId: number;
}

/** The current position of the search. */
export interface Position<Input, Output> {
  readonly stateId: number;
  /** Excludes reads that match the state, which have been placed already. */
  readonly candidates: readonly Candidate<Input, Output>[];
  /** The candidate that returns first. No operation called after its return may precede it. */
  readonly urgent: Candidate<Input, Output>;
  /** The return time of `urgent`. */
  readonly untilAt: number;
}

/**
 * Chooses the parts of the state whose operations the search tries next. Returns `null` for all parts, and `'none'` if
 * the urgent operation can never be placed.
 *
 * The result is a stubborn set: operations on other parts cannot affect operations on these, so they can be deferred.
 * The set starts with the part of the urgent operation. A multi-part read can only be placed once all its parts match,
 * so it is enough to add one part that does not match yet. An operation on a chosen part may invalidate any such read,
 * so every candidate read contributes a part.
 */
export function chooseParts<Input, Output, State>(
  { candidates, urgent, stateId }: Position<Input, Output>,
  parts: PartTable<Input, Output, State>,
  transitions: Transitions<Input, Output, State>,
): ReadonlySet<number> | 'none' | null {
  if (parts.count <= 1) {
    return null;
  }
  const chosen = new Set<number>();
  if (urgent.target.part !== SEVERAL_PARTS) {
    chosen.add(urgent.target.part);
  }
  const reads = candidates.filter(({ target }) => target.part === SEVERAL_PARTS);
  for (const { target } of [urgent, ...reads]) {
    if (target.part !== SEVERAL_PARTS || target.output === undefined) {
      continue;
    }
    const differing = parts.differences(transitions.stateOf(stateId), target.input, target.output);
    // An impossible read fails the search only once it is urgent, so that earlier operations are still placed.
    if (differing.includes(null) && target === urgent.target) {
      return 'none';
    }
    if (differing.includes(null)) {
      continue;
    }
    if (differing.some((part) => part !== null && chosen.has(part))) {
      continue;
    }
    const [first] = differing;
    if (first !== undefined && first !== null) {
      chosen.add(first);
    }
  }
  return chosen;
}
