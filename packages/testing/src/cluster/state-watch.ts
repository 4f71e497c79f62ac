/**
 * Detects changes to an in-memory state that are made outside `apply`.
 *
 * Comparing the nodes with each other does not find such changes. Suppose that a command puts a constant object of the
 * program into the state, and a later command modifies that object. All nodes of a test cluster run in one process, so
 * they share the object and still agree. On a host with many groups, however, one group would see the data of another.
 * Each node therefore compares its current state with the state after its own last request.
 */

import type { Commands, StateMachine } from 'zlayer-consensus/ports';
import { copyOfData, ValueHasher } from 'zlayer-consensus/toolkit';
import { differenceOf } from '../difference.ts';

/** A state with up to this many values is also copied, so that the error can show what has changed. */
const COPIED_VALUES_MAX = 1000;

interface Recorded {
  readonly hash: number | null;
  /** A copy of the state; `undefined` if the state is large. */
  readonly copy: unknown;
}

export class StateWatch {
  readonly #machine: StateMachine<unknown, unknown>;
  readonly #onChange: (error: TypeError) => void;
  /** The state after the last request; `null` while the state is allowed to change, or if it cannot be hashed. */
  #expected: Recorded | null = null;

  /** Replaces methods of `machine`, which must be a `MemStateMachine` or a wrapper around one. */
  constructor(machine: StateMachine<unknown, unknown>, onChange: (error: TypeError) => void) {
    this.#machine = machine;
    this.#onChange = onChange;
    const apply = machine.apply.bind(machine);
    const restore = machine.restore.bind(machine);
    machine.apply = (commands) => apply(this.#watched(commands));
    machine.restore = async (...snapshot) => {
      this.#expected = null;
      await restore(...snapshot);
      this.#expected = this.#record();
    };
  }

  /** Calls `onChange` if the state has changed since the last request, migration or restore. */
  check(): void {
    const expected = this.#expected;
    if (expected === null || this.#record({ needsCopy: false })?.hash === expected.hash) {
      return;
    }
    const actual = this.#record();
    this.#expected = actual;
    const difference = actual?.copy && expected.copy ? differenceOf(actual.copy, expected.copy) : null;
    const message =
      'the state changed between two requests. Either it shares an object with the program, such as a constant or a ' +
      'cache (store a structuredClone of it), or code has changed it later, such as an async helper of a command';
    this.#onChange(new TypeError(difference === null ? message : `${message}. ${difference}`));
  }

  /**
   * A `MemStateMachine` takes commands in one synchronous loop, until `next` returns `null`. No other code can run
   * between these commands, so the state is checked only before the first command, and recorded after the last.
   */
  #watched(commands: Commands<unknown, unknown>): Commands<unknown, unknown> {
    return {
      get applied() {
        return commands.applied;
      },
      get clusterVersion() {
        return commands.clusterVersion;
      },
      next: () => {
        const command = commands.next();
        if (command === null) {
          this.#expected ??= this.#record();
        } else {
          this.check();
          this.#expected = null;
        }
        return command;
      },
      respond: (response) => commands.respond(response),
      changedRecords: () => commands.changedRecords(),
      reportDifference: (description) => commands.reportDifference(description),
    };
  }

  #record({ needsCopy } = { needsCopy: true }): Recorded | null {
    const state = this.#machine.read?.((all) => all);
    try {
      const hasher = new ValueHasher(state);
      const hash = hasher.run(COPIED_VALUES_MAX);
      return hash === null
        ? { hash: hasher.run(Number.POSITIVE_INFINITY), copy: undefined }
        : { hash, copy: needsCopy ? copyOfData(state) : undefined };
    } catch {
      // Only plain data can be hashed. `ApplyGuard` and `agreedState` report anything else, with its path.
      return null;
    }
  }
}
