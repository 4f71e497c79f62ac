/**
 * Searches for an order of operations that the model accepts and that respects real time. This is the algorithm of Wing
 * and Gong, with Lowe's cache of configurations. It places one operation at a time, choosing among the operations that
 * were called before any remaining operation returned, and backtracks when none fits.
 *
 * - A *required* operation must be placed. An *open* operation has an unknown outcome, and may be left out.
 * - The *trail* is the list of the operations placed so far.
 * - A *configuration* is the set of placed operations together with the resulting state.
 * - The *frontier* is the earliest return of an unplaced operation, as a position in the `EventList`.
 * - A value is *missing* if an unplaced operation must read it, but the state lacks it and nothing can still write it.
 */
import type { Model } from '../model.ts';
import { DueList, EventList } from './event-list.ts';
import type { Item } from './item.ts';
import { LimitError, type LimitReached, limitReached, type SearchCost, type SearchLimits } from './limits.ts';
import type { Watched } from './lookahead.ts';
import { Lookahead } from './lookahead.ts';
import { type Candidate, chooseParts, type Move, type Position } from './moves.ts';
import { OpenMoves } from './open-moves.ts';
import { type OpenClass, OpenOperations, type Target } from './open-operations.ts';
import { NO_STATE, PartTable, Transitions } from './transitions.ts';
import { type Configuration, PlacedSet, Visited, wordOf } from './visited.ts';

/** Maximum number of missing values to report. */
const MISSING_MAX = 3;

/** Tracks the furthest point that a search has reached, and why it failed there. */
class Farthest {
  /** The furthest frontier at which the search has reached a dead end. */
  #frontier = -1;
  #required = 0;
  #trail: readonly number[] = [];
  /** How often each value was missing after a move from the frontier `#missingFrontier`. */
  #missing = new Map<Watched, number>();
  #missingFrontier = -1;

  get frontier(): number {
    return this.#frontier;
  }

  /** Number of required operations placed at the furthest dead end. */
  get required(): number {
    return this.#required;
  }

  get trail(): readonly number[] {
    return this.#trail;
  }

  /** Records a dead end if it is the furthest so far, or equally far with a shorter trail. */
  note(frontier: number, required: number, trail: readonly number[]): void {
    const isBehind = frontier === this.#frontier ? required < this.#required : frontier < this.#frontier;
    if (isBehind) {
      return;
    }
    const isLonger = frontier > this.#frontier || required > this.#required;
    if (!isLonger && trail.length >= this.#trail.length) {
      return;
    }
    this.#frontier = frontier;
    this.#required = required;
    this.#trail = [...trail];
  }

  /** Records that a value was missing one step after a configuration with this frontier. */
  noteMissing(frontier: number, watched: Watched): void {
    if (frontier < this.#missingFrontier) {
      return;
    }
    if (frontier > this.#missingFrontier) {
      this.#missingFrontier = frontier;
      this.#missing = new Map();
    }
    this.#missing.set(watched, (this.#missing.get(watched) ?? 0) + 1);
  }

  /** Returns the values that were missing at the furthest frontier, most frequent first. */
  missing(): readonly Watched[] {
    const byCount = [...this.#missing].toSorted(([, a], [, b]) => b - a);
    return byCount.slice(0, MISSING_MAX).map(([watched]) => watched);
  }
}

export type SearchOutcome<Input, Output> =
  /** A valid order of all required operations. */
  | { readonly type: 'found'; readonly order: readonly Item<Input, Output>[] }
  /**
   * No valid order exists. `order` is a longest valid prefix, and `blocked` is the operation that could not be placed
   * before its return.
   */
  | {
      readonly type: 'none';
      readonly order: readonly Item<Input, Output>[];
      readonly blocked: Item<Input, Output>;
    }
  | {
      readonly type: 'aborted';
      readonly limit: LimitReached;
      /** Number of required operations in the longest valid prefix. */
      readonly placed: number;
      /** Required operations that may be the cause of a violation, most likely first. */
      readonly suspects: readonly Item<Input, Output>[];
    };

export type SearchResult<Input, Output> = SearchOutcome<Input, Output> & { readonly cost: SearchCost };

/** Runs one search. The result is deterministic unless the deadline is reached. */
export function searchOrder<Input, Output, State>(
  items: readonly Item<Input, Output>[],
  model: Model<Input, Output, State>,
  limits: SearchLimits,
): SearchResult<Input, Output> {
  const search = new Search(items, model, limits);
  const outcome = search.run();
  return { ...outcome, cost: search.cost };
}

/** A configuration on the search stack, and its remaining moves. */
interface Frame {
  /** The length of the trail before the move that led here. */
  readonly mark: number;
  readonly stateId: number;
  /** The frontier of this configuration. */
  readonly frontier: number;
  readonly moves: readonly Move[];
  tried: number;
}

function appliedAt<Input, Output, State>(
  model: Model<Input, Output, State>,
  { input, output }: Target<Input, Output>,
): number | null {
  return output === undefined || model.appliedAt === undefined ? null : model.appliedAt(input, output);
}

/** The number of iterations between two checks of the limits. A check may read the clock, so it is done rarely. */
const FRAMES_PER_LIMIT_CHECK = 64;

class Search<Input, Output, State> {
  readonly #limits: SearchLimits;
  readonly #required: readonly Item<Input, Output>[];
  readonly #targets: readonly Target<Input, Output>[];
  readonly #isReadOnly: readonly boolean[];
  readonly #transitions: Transitions<Input, Output, State>;
  readonly #parts: PartTable<Input, Output, State>;
  readonly #open: OpenOperations<Input, Output, State>;
  readonly #openMoves: OpenMoves<Input, Output, State>;
  readonly #events: EventList;
  readonly #due: DueList;
  readonly #lookahead: Lookahead<Input, Output, State>;
  readonly #placed: PlacedSet;
  readonly #visited = new Visited();
  /**
   * The placed operations. A required operation is stored as its index, and an open operation as the bitwise complement
   * of its index in `OpenOperations.classes`.
   */
  readonly #trail: number[] = [];
  readonly #frames: Frame[] = [];
  #stateId: number;
  readonly #farthest = new Farthest();

  constructor(items: readonly Item<Input, Output>[], model: Model<Input, Output, State>, limits: SearchLimits) {
    this.#limits = limits;
    this.#required = items.filter(({ isRequired }) => isRequired).toSorted((a, b) => a.callAt - b.callAt);
    this.#transitions = new Transitions(model, limits);
    this.#parts = new PartTable(model);
    this.#targets = this.#classify();
    this.#isReadOnly = this.#targets.map(({ input, output }) => model.isReadOnly(input, output));
    const open = items.filter(({ isRequired }) => !isRequired);
    this.#open = new OpenOperations(open, model, this.#parts, this.#transitions);
    this.#openMoves = new OpenMoves(this.#open, this.#parts, this.#transitions);
    this.#events = new EventList(this.#required);
    this.#due = new DueList(this.#targets.map((target) => appliedAt(model, target)));
    this.#lookahead = new Lookahead(model);
    for (const target of this.#targets) {
      this.#lookahead.expect(target, true);
    }
    for (const openClass of this.#open.classes) {
      for (const _ of openClass.items) {
        this.#lookahead.expect(openClass, false);
      }
    }
    this.#placed = new PlacedSet(this.#required.length);
    this.#stateId = this.#transitions.initialId;
  }

  get cost(): SearchCost {
    return { steps: this.#transitions.steps, cacheEntries: this.#visited.size + this.#transitions.states };
  }

  run(): SearchOutcome<Input, Output> {
    try {
      return this.#run();
    } catch (error) {
      if (error instanceof LimitError) {
        return this.#aborted(error.limit);
      }
      throw error;
    }
  }

  #run(): SearchOutcome<Input, Output> {
    const isCompleteAtStart = this.#enter(0, null);
    if (isCompleteAtStart) {
      return this.#found();
    }
    for (let iteration = 1; ; iteration += 1) {
      const frame = this.#frames.at(-1);
      if (frame === undefined) {
        return this.#none();
      }
      const move = frame.moves[frame.tried];
      if (move === undefined) {
        this.#leave(frame);
      } else {
        frame.tried += 1;
        const mark = this.#trail.length;
        this.#place(move);
        const isComplete = this.#enter(mark, move);
        if (isComplete) {
          return this.#found();
        }
      }
      const limit = iteration % FRAMES_PER_LIMIT_CHECK === 0 ? limitReached(this.cost, this.#limits) : null;
      if (limit !== null) {
        return this.#aborted(limit);
      }
    }
  }

  /**
   * Enters a configuration, initially or after `move`, and backtracks immediately if it was visited before. Returns
   * true if all required operations are placed.
   */
  #enter(mark: number, move: Move | null): boolean {
    const position = this.#placeMatchingReads();
    if (position === null) {
      return true;
    }
    const moves = this.#movesAfter(move, mark, position);
    if (moves === null) {
      this.#undo(mark);
      return false;
    }
    this.#frames.push({ mark, stateId: this.#stateId, frontier: position.urgent.returnEvent, moves, tried: 0 });
    return false;
  }

  /** Returns the moves to try next, or `null` if this configuration can be pruned. */
  #movesAfter(move: Move | null, mark: number, position: Position<Input, Output>): readonly Move[] | null {
    const missing = this.#lookahead.missing(this.#transitions.stateOf(this.#stateId));
    if (missing !== null) {
      this.#farthest.noteMissing(this.#frames.at(-1)?.frontier ?? 0, missing);
      return move === null ? [] : null;
    }
    const hasPlacedReads = this.#trail.length > mark + 1;
    const configuration = this.#configuration();
    if (move === null || move.neededSince === null || hasPlacedReads) {
      const isNew = this.#visited.add(configuration);
      return isNew ? this.#findMoves(position) : null;
    }
    // After an open operation, only the moves that depend on it are tried. The configuration is thus not fully
    // explored, and is not marked as visited.
    if (this.#visited.has(configuration)) {
      return null;
    }
    return this.#openMoves.findDependent(position, this.#classOf(move.index).part, move.neededSince);
  }

  /**
   * Places every read that matches the state. Placing such a read at once never rules out a valid order. A write that
   * happens to leave the current state unchanged is not treated like a read, because its effect may be needed later.
   * Returns the remaining candidates, or `null` if everything is placed.
   */
  #placeMatchingReads(): Position<Input, Output> | null {
    const events = this.#events;
    const candidates: Candidate<Input, Output>[] = [];
    let event = events.first();
    while (event !== events.end && !events.isReturn(event)) {
      const index = events.operationOf(event);
      const target = this.#targetOf(index);
      const stateId = this.#transitions.step(this.#stateId, target);
      if (stateId === this.#stateId && this.#isReadOnly[index] === true) {
        const before = events.previous(event);
        this.#placeRequired(index);
        event = events.next(before);
      } else {
        candidates.push({ index, target, returnEvent: events.returnOf(index), stateId });
        event = events.next(event);
      }
    }
    if (event === events.end) {
      return null;
    }
    const first = events.operationOf(event);
    const urgent = candidates.find(({ index }) => index === first);
    // The first operation to return was called earlier, so it must be a candidate.
    if (urgent === undefined) {
      throw new Error(`operation ${first} returns before it is called`);
    }
    return { stateId: this.#stateId, candidates, urgent, untilAt: this.#requiredAt(first).returnAt };
  }

  #findMoves(position: Position<Input, Output>): readonly Move[] {
    const chosen = chooseParts(position, this.#parts, this.#transitions);
    if (chosen === 'none') {
      return [];
    }
    const isChosen = (part: number): boolean => chosen === null || chosen.has(part);
    const required = new Map<Target<Input, Output>, Move>();
    // The operation that returns first is tried first, as the most likely choice. Of several operations with the same
    // input and output, only the first to return has to be tried.
    for (const { index, target, stateId } of position.candidates.toSorted((a, b) => a.returnEvent - b.returnEvent)) {
      const isPossible = stateId !== NO_STATE && this.#due.isDue(index) && isChosen(target.part);
      if (!isPossible || required.has(target)) {
        continue;
      }
      required.set(target, { index, isOpen: false, stateId, neededSince: null });
    }
    return [...required.values(), ...this.#openMoves.find(position, isChosen)];
  }

  #configuration(): Configuration {
    const firstWord = wordOf(this.#events.operationOf(this.#events.first()));
    return {
      hash: this.#placed.hash,
      firstWord,
      words: this.#placed.wordsFrom(firstWord),
      stateId: this.#stateId,
      open: this.#open.words(),
    };
  }

  #place({ index, isOpen, stateId }: Move): void {
    this.#stateId = stateId;
    if (!isOpen) {
      this.#placeRequired(index);
      return;
    }
    this.#open.take(index);
    this.#lookahead.place(this.#classOf(index));
    this.#trail.push(~index);
  }

  #placeRequired(index: number): void {
    this.#events.lift(index);
    this.#due.lift(index);
    this.#placed.add(index);
    this.#lookahead.place(this.#targetOf(index));
    this.#trail.push(index);
  }

  /** Undoes the placements after `mark`, and restores the state of the top frame. */
  #undo(mark: number): void {
    while (this.#trail.length > mark) {
      const placed = this.#trail.pop() ?? 0;
      if (placed < 0) {
        this.#open.putBack(~placed);
        this.#lookahead.putBack(this.#classOf(~placed));
      } else {
        this.#lookahead.putBack(this.#targetOf(placed));
        this.#events.unlift(placed);
        this.#due.unlift(placed);
        this.#placed.delete(placed);
      }
    }
    this.#stateId = this.#frames.at(-1)?.stateId ?? this.#transitions.initialId;
  }

  #leave(frame: Frame): void {
    this.#farthest.note(frame.frontier, this.#placed.count, this.#trail);
    this.#frames.pop();
    this.#undo(frame.mark);
  }

  #found(): SearchOutcome<Input, Output> {
    return { type: 'found', order: this.#orderOf(this.#trail) };
  }

  #none(): SearchOutcome<Input, Output> {
    const { frontier, trail } = this.#farthest;
    const blocked = this.#requiredAt(this.#events.operationOf(frontier));
    return { type: 'none', order: this.#orderOf(trail), blocked };
  }

  #aborted(limit: LimitReached): SearchOutcome<Input, Output> {
    const placed = Math.max(this.#farthest.required, this.#placed.count);
    return { type: 'aborted', limit, placed, suspects: this.#suspects() };
  }

  /**
   * Returns the operations that may cause a violation: the first reader of each missing value, and the operation that
   * returns at the furthest frontier.
   */
  #suspects(): readonly Item<Input, Output>[] {
    const { frontier, trail } = this.#farthest;
    const placed = new Set(trail);
    const left = [...this.#required.keys()].filter((index) => !placed.has(index));
    const readers = this.#farthest.missing().flatMap((watched) => {
      const ofValue = left.filter((index) => this.#lookahead.isReader(this.#targetOf(index), watched));
      return ofValue.toSorted((a, b) => this.#events.returnOf(a) - this.#events.returnOf(b)).slice(0, 1);
    });
    const blocked = frontier < 0 ? [] : [this.#events.operationOf(frontier)];
    return [...new Set([...readers, ...blocked])].map((index) => this.#requiredAt(index));
  }

  #orderOf(trail: readonly number[]): readonly Item<Input, Output>[] {
    const taken = new Map<number, number>();
    return trail.flatMap((placed) => {
      if (placed >= 0) {
        return this.#requiredAt(placed);
      }
      const position = taken.get(~placed) ?? 0;
      taken.set(~placed, position + 1);
      return this.#open.classes[~placed]?.items[position] ?? [];
    });
  }

  /** Maps required operations with equal inputs and outputs to one object, so that they compare by identity. */
  #classify(): readonly Target<Input, Output>[] {
    const targets = new Map<string, Target<Input, Output>>();
    return this.#required.map(({ input, output }) => {
      const key = JSON.stringify([input, output]);
      const target = targets.get(key) ?? { input, output, part: this.#parts.numberOf(input) };
      targets.set(key, target);
      return target;
    });
  }

  #targetOf(index: number): Target<Input, Output> {
    const target = this.#targets[index];
    if (target === undefined) {
      throw new RangeError(`there is no operation ${index}`);
    }
    return target;
  }

  #classOf(index: number): OpenClass<Input, Output> {
    const openClass = this.#open.classes[index];
    if (openClass === undefined) {
      throw new RangeError(`there is no class ${index} of open operations`);
    }
    return openClass;
  }

  #requiredAt(index: number): Item<Input, Output> {
    const item = this.#required[index];
    if (item === undefined) {
      throw new RangeError(`there is no operation ${index}`);
    }
    return item;
  }
}
