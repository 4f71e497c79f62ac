/**
 * The moves available to the search, and the partial-order reduction that limits them to some parts of the state.
 *
 * A move *places* an operation, which means appending the operation to the order. *Required* operations must be placed.
 * *Open* operations have an unknown outcome and may be left out. Open operations with equal inputs form a *class*. A
 * *part* is an independent piece of the state, such as one key.
 */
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
   * Set if this move places an open operation that is only useful if the next move depends on it; otherwise `null`. The
   * value is the ID of the state before the open operation. The next move *depends* on the open operation if, in that
   * earlier state, the next move would be impossible or have a different result.
   */
  readonly neededSince: number | null;
}

/**
 * A required operation that may come next without violating the real-time order: it was called before any unplaced
 * operation returned.
 */
export interface Candidate<Input, Output> {
  readonly index: number;
  readonly target: Target<Input, Output>;
  /** The position of the operation's return in the `EventList`. */
  readonly returnEvent: number;
  /** The ID of the state after the operation, or `NO_STATE` if the model rejects it in the current state. */
  readonly stateId: number;
}

/** The current position of the search. */
export interface Position<Input, Output> {
  readonly stateId: number;
  /**
   * The operations that may come next. Reads that match the state are not among them, because they have already been
   * placed.
   */
  readonly candidates: readonly Candidate<Input, Output>[];
  /** The candidate that returns first. No operation called after its return may precede it. */
  readonly urgent: Candidate<Input, Output>;
  /** The return time of `urgent`. */
  readonly untilAt: number;
}

/**
 * Chooses the parts of the state whose operations the search tries next. Returns `null` for all parts, and `'none'` if
 * `urgent`, the candidate that returns first, can never be placed.
 *
 * Operations on the other parts cannot affect operations on the chosen parts, and so can be tried later (the result is
 * a "stubborn set"). The chosen parts are:
 * - The part of `urgent`.
 * - For each candidate that reads several parts, one part that does not match its output yet. Every such read is
 *   considered, because an operation on a chosen part may invalidate the read. One part is enough, because the read
 *   cannot be placed until all its parts match.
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
    // `null` means that the read can never match. The search fails only once that read is `urgent`, so that the
    // operations before it are still placed.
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
