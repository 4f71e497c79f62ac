/**
 * The test kit's checks of an application's `apply` or commands. They find the mistakes that would make the replicas
 * diverge: using a local clock, secure randomness or timers, putting anything but plain data into the state, changing
 * the state before a rejection that is not rolled back, and not returning a rejection. A real node has no guard.
 */

import { isDeepStrictEqual } from 'node:util';
import type { ApplyContext } from 'zlayer-consensus/storage/memory';
import {
  atPlaceOf,
  awaitNextMillisecond,
  DATE_SHIFT_MS,
  findUnsavable,
  type GlobalUse,
  isOwnCall,
  watchGlobals,
  watchRehearsal,
} from 'zlayer-consensus/test-support';
import { copyOfData } from 'zlayer-consensus/toolkit';

/** The receivers of a guard's findings. */
export interface ApplyGuardOptions {
  /** Called for each mistake. */
  readonly onViolation: (error: TypeError) => void;
  /**
   * Called for each request that has used a function such as `performance.now`. That is a mistake only if the result
   * of the function matters, which a replay shows. A logger may call it harmlessly.
   */
  readonly onSuspicion: (error: TypeError) => void;
}

interface Subject<Response> {
  /**
   * True if the state consists of in-memory objects. If false, the state is a transaction, which rolls back and accepts
   * only plain data.
   */
  readonly isInMemory: boolean;
  /** True if the state is the view of a journal, which rolls back and accepts only plain data, as a transaction does. */
  readonly hasJournal?: boolean;
  readonly isRejected?: (response: Response) => boolean;
  readonly isRejectedWithError?: (response: Response) => boolean;
  /**
   * Starts to watch the calls of `reject`. The returned function ends the watch, and returns an error for a call whose
   * result was dropped, if there was one.
   */
  readonly watchRejections?: () => () => Error | undefined;
}

/**
 * The nodes of a test cluster often run a request within one millisecond, which would hide a `new Date()`. Each node
 * therefore begins its first runs of a command in a millisecond of their own.
 */
const SEPARATED_RUNS = 3;

/** The maximum number of state values that are checked after a request. `checkState` and snapshots check all values. */
const INSPECTED_VALUES_MAX = 20_000;

/** Wraps an application's `apply` or commands, and reports the mistakes that would make the replicas diverge. */
export class ApplyGuard {
  readonly #options: ApplyGuardOptions;
  /** How often each command has run. The requests of a plain `apply` usually share the key `undefined`. */
  readonly #runCounts = new Map<unknown, number>();
  readonly #reportedObjects = new WeakSet<object>();
  /** True once `wrap` was called for a state that must be plain data. */
  #guardsPlainData = false;

  constructor(options: ApplyGuardOptions) {
    this.#options = options;
  }

  /** True if the guarded state is in memory, and must be plain data. */
  get guardsPlainData(): boolean {
    return this.#guardsPlainData;
  }

  wrap<State, Request, Context extends ApplyContext, Response>(
    apply: (state: State, request: Request, context: Context) => Response,
    subject: Subject<Response>,
  ): (state: State, request: Request, context: Context) => Response {
    this.#guardsPlainData ||= subject.isInMemory;
    return (state, request, context) => {
      this.#separateRun(Object(request)['command']);
      return this.#check(state, context, subject, () => apply(state, request, context));
    };
  }

  /**
   * Checks the whole state, which includes what a migration or `initialState` has put there.
   * @throws TypeError if it is in memory, and is not plain data
   */
  checkState(state: unknown): void {
    const [found] = this.#guardsPlainData ? findUnsavable(state, Number.POSITIVE_INFINITY) : [];
    if (found !== undefined) {
      throw new TypeError(
        `the state has ${found.what} at ${found.path}, which a snapshot cannot store: use plain data`,
      );
    }
  }

  /**
   * Wraps `apply` for a replay in which `Date` has a substitute, and nothing is printed. Each `new Date()` is a suspicion.
   * @param isShifted - If true, the substitute is over a year behind.
   */
  withSubstituteDate<State, Request, Context extends ApplyContext, Response>(
    apply: (state: State, request: Request, context: Context) => Response,
    isShifted: boolean,
  ): (state: State, request: Request, context: Context) => Response {
    return (state, request, context) => {
      const stopWatching = watchRehearsal({ shiftMs: isShifted ? DATE_SHIFT_MS : 0, watchesImports: false });
      try {
        return apply(state, request, context);
      } finally {
        for (const use of stopWatching().filter(({ name }) => name.includes('Date'))) {
          this.#reportUse(context, use);
        }
      }
    };
  }

  #separateRun(command: unknown): void {
    const key = typeof command === 'string' ? command : undefined;
    const count = this.#runCounts.get(key) ?? 0;
    if (count < SEPARATED_RUNS) {
      this.#runCounts.set(key, count + 1);
      awaitNextMillisecond();
    }
  }

  #check<Response>(state: unknown, at: ApplyContext, subject: Subject<Response>, apply: () => Response): Response {
    const { isInMemory, isRejected } = subject;
    const checksState = isInMemory && subject.hasJournal !== true;
    const compares = checksState && isRejected !== undefined;
    const before = compares ? copyOfData(state) : null;
    // Watch timers only for an in-memory state, because LMDB itself starts a timer when it reads.
    const stopWatching = watchGlobals({ watchesTimers: isInMemory });
    const stopWatchingRejections = subject.watchRejections?.();
    let response: Response;
    let dropped: Error | undefined;
    try {
      response = apply();
    } finally {
      const uses = stopWatching();
      dropped = stopWatchingRejections?.();
      for (const use of uses) {
        this.#reportUse(at, use);
      }
    }
    if (dropped !== undefined) {
      const what = `called ${dropped.message}${atPlaceOf(dropped)}, but did not return the result: add 'return'`;
      this.#fail(violation(at, what));
    }
    if (subject.isRejectedWithError?.(response) === true) {
      const what = 'passed an Error to reject, which takes plain data: use reject({ code, message: error.message })';
      this.#fail(violation(at, what));
    }
    const unsavables = checksState ? findUnsavable(state, INSPECTED_VALUES_MAX) : [];
    for (const found of unsavables) {
      if (this.#reportedObjects.has(found.object)) {
        continue;
      }
      this.#reportedObjects.add(found.object);
      const what = `left ${found.what} in the state at ${found.path}, which a snapshot cannot store: use plain data`;
      this.#fail(violation(at, what));
    }
    if (compares && isRejected(response) && !isDeepStrictEqual(before, state)) {
      this.#fail(
        violation(
          at,
          'changed the state and then rejected, which is not rolled back: reject first, or remove rollsBack: false',
        ),
      );
    }
    return response;
  }

  /** Never fails the request, which must have the same result as on a real node. */
  #reportUse(at: ApplyContext, use: GlobalUse): void {
    const error = violation(at, `called ${use.name}${atPlaceOf(use.call)}, which differs between nodes: ${use.advice}`);
    if (use.varies) {
      this.#options.onSuspicion(error);
    } else if (isOwnCall(use)) {
      this.#options.onViolation(error);
    }
  }

  #fail(error: TypeError): never {
    this.#options.onViolation(error);
    throw error;
  }
}

function violation({ logId }: ApplyContext, what: string): TypeError {
  return new TypeError(`the request of entry ${logId.term}:${logId.index} ${what}`);
}
