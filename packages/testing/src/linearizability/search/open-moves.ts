/**
 * Selects the open operations that are worth placing next in the order.
 *
 * An *open* operation has an unknown outcome, and may take effect at any time after its call, or never. Open operations
 * with equal inputs form a *class*. A *part* is an independent piece of the state, such as one key. An *overwrite* sets
 * its part to a value that does not depend on the previous value.
 */
import type { Move, Position } from './moves.ts';
import type { OpenClass, OpenOperations, Target } from './open-operations.ts';
import { NO_STATE, type PartTable, SEVERAL_PARTS, type Transitions } from './transitions.ts';

/**
 * Proposes an open operation only if a *dependent* operation can follow immediately. An operation is dependent if,
 * without the open operation, it would be impossible or have a different result. This rule loses no linearization: if
 * the next operation on the same part is not dependent, the open operation can simply be left out of the order.
 *
 * Reads of several parts are the exception. Such a read need not follow at once, because it may have to wait for
 * operations on other parts.
 */
export class OpenMoves<Input, Output, State> {
  readonly #open: OpenOperations<Input, Output, State>;
  readonly #parts: PartTable<Input, Output, State>;
  readonly #transitions: Transitions<Input, Output, State>;
  /**
   * For each state ID, the classes that change that state, except for overwrites. This is the cache of `#effectiveIn`.
   */
  readonly #effective = new Map<number, readonly number[]>();

  constructor(
    open: OpenOperations<Input, Output, State>,
    parts: PartTable<Input, Output, State>,
    transitions: Transitions<Input, Output, State>,
  ) {
    this.#open = open;
    this.#parts = parts;
    this.#transitions = transitions;
  }

  find(position: Position<Input, Output>, isChosen: (part: number) => boolean): readonly Move[] {
    const moves: Move[] = [];
    for (const index of this.#suggestions(position)) {
      const openClass = this.#open.classes[index];
      if (openClass === undefined || !isChosen(openClass.part)) {
        continue;
      }
      if (!this.#open.isAvailable(index, position.untilAt)) {
        continue;
      }
      const stateId = this.#transitions.step(position.stateId, openClass);
      if (stateId === NO_STATE || stateId === position.stateId) {
        continue;
      }
      const isForRead = this.#isForRead(position, openClass, stateId);
      if (!isForRead && !this.#isForNext(position, openClass, stateId)) {
        continue;
      }
      moves.push({ index, isOpen: true, stateId, neededSince: isForRead ? null : position.stateId });
    }
    return moves;
  }

  /**
   * Returns the classes to consider: overwrites that make another operation possible, and other classes that change the
   * current state.
   */
  #suggestions(position: Position<Input, Output>): ReadonlySet<number> {
    const suggested = new Set(this.#effectiveIn(position.stateId));
    for (const { target } of position.candidates) {
      for (const enabler of this.#open.enablersOf(target)) {
        suggested.add(enabler);
      }
    }
    for (const index of this.#open.sensitive) {
      const openClass = this.#open.classes[index];
      if (openClass === undefined || !this.#open.isAvailable(index, position.untilAt)) {
        continue;
      }
      for (const enabler of this.#open.enablersOf(openClass)) {
        suggested.add(enabler);
      }
    }
    return suggested;
  }

  /**
   * Returns the moves that depend on the open operation that was just placed. `sinceId` is the state before that
   * operation.
   */
  findDependent(position: Position<Input, Output>, part: number, sinceId: number): readonly Move[] {
    const { candidates, stateId } = position;
    const moves: Move[] = [];
    for (const { index, target, stateId: afterId } of candidates) {
      const isPossible = target.part === part && afterId !== NO_STATE;
      if (isPossible && this.#transitions.step(sinceId, target) !== afterId) {
        moves.push({ index, isOpen: false, stateId: afterId, neededSince: null });
      }
    }
    for (const index of this.#effectiveIn(stateId)) {
      const openClass = this.#open.classes[index];
      if (openClass?.part !== part || !this.#open.isAvailable(index, position.untilAt)) {
        continue;
      }
      const afterId = this.#transitions.step(stateId, openClass);
      if (this.#transitions.step(sinceId, openClass) === afterId) {
        continue;
      }
      const isForRead = this.#isForRead(position, openClass, afterId);
      if (!isForRead && !this.#isForNext(position, openClass, afterId)) {
        continue;
      }
      moves.push({ index, isOpen: true, stateId: afterId, neededSince: isForRead ? null : stateId });
    }
    return moves;
  }

  /**
   * True if placing `openClass` makes one more part match the output of a multi-part read. `afterId` is the resulting
   * state.
   */
  #isForRead(position: Position<Input, Output>, openClass: OpenClass<Input, Output>, afterId: number): boolean {
    return position.candidates.some(({ target }) => {
      return target.part === SEVERAL_PARTS && this.#helpsRead(target, openClass.part, [position.stateId, afterId]);
    });
  }

  /** True if an operation that could come next depends on `openClass`. `afterId` is the state after `openClass`. */
  #isForNext(position: Position<Input, Output>, openClass: OpenClass<Input, Output>, afterId: number): boolean {
    const { candidates, stateId, untilAt } = position;
    const isDependent = candidates.some(({ target, stateId: withoutId }) => {
      if (target.part !== openClass.part) {
        return false;
      }
      const withId = this.#transitions.step(afterId, target);
      return withId !== NO_STATE && withId !== withoutId;
    });
    if (isDependent) {
      return true;
    }
    return this.#effectiveIn(afterId).some((index) => {
      const next = this.#open.classes[index];
      if (next?.part !== openClass.part || !this.#open.isAvailable(index, untilAt)) {
        return false;
      }
      return this.#transitions.step(afterId, next) !== this.#transitions.step(stateId, next);
    });
  }

  /** True if `part` matches the output of a multi-part read in the state `afterId`, but not in the state `beforeId`. */
  #helpsRead({ input, output }: Target<Input, Output>, part: number, [beforeId, afterId]: [number, number]): boolean {
    if (output === undefined) {
      return false;
    }
    const differs = (stateId: number): boolean =>
      this.#parts.differences(this.#transitions.stateOf(stateId), input, output).includes(part);
    return differs(beforeId) && !differs(afterId);
  }

  #effectiveIn(stateId: number): readonly number[] {
    let effective = this.#effective.get(stateId);
    if (effective === undefined) {
      effective = this.#open.sensitive.filter((index) => {
        const openClass = this.#open.classes[index];
        const afterId = openClass === undefined ? NO_STATE : this.#transitions.step(stateId, openClass);
        return afterId !== NO_STATE && afterId !== stateId;
      });
      this.#effective.set(stateId, effective);
    }
    return effective;
  }
}
