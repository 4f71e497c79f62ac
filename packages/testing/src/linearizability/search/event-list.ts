/**
 * Ordered lists of the operations that the search has not yet placed in its order, with constant-time removal and undo.
 */

/** The call and return times of one operation. */
export interface Interval {
  readonly callAt: number;
  readonly returnAt: number;
}

/**
 * Calls and returns in time order, as a doubly linked list over event numbers 0 to 2n-1. `lift` removes both events of
 * an operation, and `unlift` restores them. Lifts must be undone in reverse order.
 */
export class EventList {
  /** The sentinel event number that marks the end of the list. */
  readonly end: number;
  /** The operation of each event. */
  readonly #operations: Int32Array;
  readonly #isReturn: Uint8Array;
  readonly #calls: Int32Array;
  readonly #returns: Int32Array;
  readonly #next: Int32Array;
  readonly #previous: Int32Array;

  /**
   * Operations are numbered by their position in `intervals`. At equal times calls sort before returns, so intervals
   * that touch count as concurrent.
   */
  constructor(intervals: readonly Interval[]) {
    const size = intervals.length * 2;
    this.end = size;
    this.#operations = new Int32Array(size);
    this.#isReturn = new Uint8Array(size);
    this.#calls = new Int32Array(intervals.length);
    this.#returns = new Int32Array(intervals.length);
    // The list is circular: the sentinel also precedes the first event.
    this.#next = Int32Array.from({ length: size + 1 }, (_, event) => (event === size ? 0 : event + 1));
    this.#previous = Int32Array.from({ length: size + 1 }, (_, event) => (event === 0 ? size : event - 1));
    const events = intervals.flatMap(({ callAt, returnAt }, operation) => [
      { at: callAt, operation, isReturn: 0 },
      { at: returnAt, operation, isReturn: 1 },
    ]);
    events.sort((a, b) => a.at - b.at || a.isReturn - b.isReturn);
    for (const [event, { operation, isReturn }] of events.entries()) {
      this.#operations[event] = operation;
      this.#isReturn[event] = isReturn;
      const eventsByOperation = isReturn === 1 ? this.#returns : this.#calls;
      eventsByOperation[operation] = event;
    }
  }

  first(): number {
    return this.#next[this.end] ?? this.end;
  }

  next(event: number): number {
    return this.#next[event] ?? this.end;
  }

  previous(event: number): number {
    return this.#previous[event] ?? this.end;
  }

  isReturn(event: number): boolean {
    return this.#isReturn[event] === 1;
  }

  operationOf(event: number): number {
    return this.#operations[event] ?? -1;
  }

  returnOf(operation: number): number {
    return this.#returns[operation] ?? -1;
  }

  lift(operation: number): void {
    this.#remove(this.#calls[operation] ?? 0);
    this.#remove(this.#returns[operation] ?? 0);
  }

  unlift(operation: number): void {
    this.#restore(this.#returns[operation] ?? 0);
    this.#restore(this.#calls[operation] ?? 0);
  }

  #remove(event: number): void {
    const [previous, next] = [this.previous(event), this.next(event)];
    this.#next[previous] = next;
    this.#previous[next] = previous;
  }

  #restore(event: number): void {
    this.#next[this.previous(event)] = event;
    this.#previous[this.next(event)] = event;
  }
}

/**
 * The operations that are not placed yet, sorted by the time at which the service reports having applied them. `lift`
 * and `unlift` work as in `EventList`.
 */
export class DueList {
  readonly #times: readonly (number | null)[];
  readonly #next: Int32Array;
  readonly #previous: Int32Array;
  readonly #end: number;

  /** `times` is indexed by operation, and has `null` where the time is unknown. */
  constructor(times: readonly (number | null)[]) {
    this.#times = times;
    this.#end = times.length;
    const known = [...times.keys()].filter((index) => this.#timeOf(index) !== null);
    const sorted = known.toSorted((a, b) => (this.#timeOf(a) ?? 0) - (this.#timeOf(b) ?? 0));
    this.#next = new Int32Array(this.#end + 1).fill(this.#end);
    this.#previous = new Int32Array(this.#end + 1).fill(this.#end);
    for (const [position, index] of [...sorted, this.#end].entries()) {
      const before = sorted[position - 1] ?? this.#end;
      this.#next[before] = index;
      this.#previous[index] = before;
    }
  }

  /** True if no remaining operation was applied before this one. */
  isDue(index: number): boolean {
    const time = this.#timeOf(index);
    const first = this.#timeOf(this.#next[this.#end] ?? this.#end);
    return time === null || first === null || time <= first;
  }

  lift(index: number): void {
    if (this.#timeOf(index) === null) {
      return;
    }
    const [previous, next] = [this.#previous[index] ?? this.#end, this.#next[index] ?? this.#end];
    this.#next[previous] = next;
    this.#previous[next] = previous;
  }

  unlift(index: number): void {
    if (this.#timeOf(index) === null) {
      return;
    }
    this.#next[this.#previous[index] ?? this.#end] = index;
    this.#previous[this.#next[index] ?? this.#end] = index;
  }

  #timeOf(index: number): number | null {
    return this.#times[index] ?? null;
  }
}
