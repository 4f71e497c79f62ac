/**
 * Detects mistakes in an application's `apply` or commands that would make the replicas diverge: using the clock,
 * randomness or timers, putting anything but plain data into the state, changing the state before a rejection, and not
 * returning a rejection.
 *
 * A strict guard, which the test kit uses, fails the request. On a host of groups, a guard only reports the mistake.
 * `NODE_ENV` decides whether that guard is active, and may differ between hosts, so failing the request would make the
 * replicas diverge.
 */

import { isDeepStrictEqual, types } from 'node:util';
import { isGuard } from '../../adapters/storage/memory/copy-on-write.ts';
import { faultOf, inspect, MemoryRanges } from '../../adapters/storage/memory/state-containers.ts';
import { watchGlobals } from '../../adapters/system/watch-globals.ts';
import { copyOfData } from '../../base/copy-data.ts';
import { placeOf } from '../../base/error-text.ts';
import type { ApplyContext } from '../../base/ports/apply-function.ts';
import type { Clock } from '../../base/ports/clock.ts';
import { containerTypeOf, nameOfClass } from '../../codec/value/value-format.ts';

/** The checks of a guard. */
export interface ApplyGuardOptions {
  /**
   * `strict` checks every request, and fails it on a violation. `report` only reports, and checks as many requests as
   * its time budget allows. `off` checks nothing.
   */
  readonly mode: 'strict' | 'report' | 'off';
  readonly clock: Pick<Clock, 'nowMs'>;
  /** Called for each violation. In mode `report`, it is called only for the first violation of each kind. */
  readonly onViolation: (error: TypeError) => void;
}

interface Subject<Response> {
  /**
   * True if the state consists of in-memory objects. If false, the state is a transaction, which rolls back and accepts
   * only plain data.
   */
  readonly isInMemory: boolean;
  readonly isRejected?: (response: Response) => boolean;
  readonly isRejectedWithError?: (response: Response) => boolean;
  /**
   * Starts to watch the calls of `reject`. The returned function ends the watch, and returns an error for a call whose
   * result was dropped, if there was one.
   */
  readonly watchRejections?: () => () => Error | undefined;
}

/** In mode `report`, checked requests take at most this share of the time, after an initial burst. */
const TIME_SHARE = 0.02;
const BURST_MS = 50;

/** The maximum number of state values that are checked after a request. `checkState` and snapshots check all values. */
const INSPECTED_VALUES_MAX = 20_000;

/** The guard cannot tell whether a value came from `initialState`, which `MemStateMachine.open` then fails to copy. */
const SHARED_STATE_WARNING =
  'If it comes from initialState, the initial state cannot be copied, and groups may share its objects';

/** Wraps an application's `apply` or commands, and reports the mistakes that would make the replicas diverge. */
export class ApplyGuard {
  readonly #options: ApplyGuardOptions;
  readonly #reported = new Set<string>();
  readonly #reportedObjects = new WeakSet<object>();
  /** True once `wrap` was called for a state that must be plain data. */
  #guardsPlainData = false;
  /** The time at which the time budget of mode `report` is full again. */
  #refilledAtMs = Number.NEGATIVE_INFINITY;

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
    const { mode, clock } = this.#options;
    this.#guardsPlainData ||= subject.isInMemory;
    const checked = (state: State, request: Request, context: Context): Response => {
      const startedMs = clock.nowMs();
      const isBudgetUsed = this.#refilledAtMs - startedMs > BURST_MS / TIME_SHARE;
      if (mode === 'report' && isBudgetUsed) {
        return apply(state, request, context);
      }
      try {
        return this.#check(state, context, subject, () => apply(state, request, context));
      } finally {
        const elapsedMs = clock.nowMs() - startedMs;
        const refillMs = elapsedMs / TIME_SHARE;
        this.#refilledAtMs = Math.max(this.#refilledAtMs, startedMs) + refillMs;
      }
    };
    return mode === 'off' ? apply : checked;
  }

  /**
   * Checks the whole state, which includes what a migration or `initialState` has put there.
   * @throws TypeError if it is in memory, and is not plain data
   */
  checkState(state: unknown): void {
    const [found] = this.#guardsPlainData ? findUnsavable(state, Number.POSITIVE_INFINITY, true) : [];
    if (found !== undefined) {
      throw new TypeError(
        `the state has ${found.what} at ${found.path}, which a snapshot cannot store: use plain data`,
      );
    }
  }

  #check<Response>(state: unknown, at: ApplyContext, subject: Subject<Response>, apply: () => Response): Response {
    const { isInMemory, isRejected } = subject;
    const compares = this.#options.mode === 'strict' && isInMemory && isRejected !== undefined;
    const before = compares ? copyOfData(state) : null;
    const uses = new Map<string, TypeError>();
    // Watch timers only for an in-memory state, because LMDB itself starts a timer when it reads.
    const stopWatching = watchGlobals({ watchesTimers: isInMemory }, (name, advice, call) => {
      const error =
        uses.get(name) ?? violation(at, `called ${name}${atPlaceOf(call)}, which differs between nodes: ${advice}`);
      uses.set(name, error);
      if (this.#options.mode === 'strict') {
        throw error;
      }
    });
    const stopWatchingRejections = this.#options.mode === 'strict' ? subject.watchRejections?.() : undefined;
    let response: Response;
    let dropped: Error | undefined;
    try {
      response = apply();
    } finally {
      stopWatching();
      dropped = stopWatchingRejections?.();
      for (const [name, error] of uses) {
        this.#report(name, error);
      }
    }
    if (dropped !== undefined) {
      const what = `called ${dropped.message}${atPlaceOf(dropped)}, but did not return the result: add 'return'`;
      this.#fail('dropped rejection', violation(at, what));
    }
    if (subject.isRejectedWithError?.(response) === true) {
      const what = 'passed an Error to reject, which takes plain data: use reject({ code, message: error.message })';
      this.#fail('Error in a rejection', violation(at, what));
    }
    const unsavables = isInMemory ? findUnsavable(state, INSPECTED_VALUES_MAX, this.#options.mode === 'strict') : [];
    for (const found of unsavables) {
      if (this.#reportedObjects.has(found.object)) {
        continue;
      }
      this.#reportedObjects.add(found.object);
      const what = `left ${found.what} in the state at ${found.path}, which a snapshot cannot store: use plain data`;
      this.#fail(found.what, violation(at, `${what}. ${SHARED_STATE_WARNING}`));
    }
    if (compares && isRejected(response) && !isDeepStrictEqual(before, state)) {
      this.#fail(
        'rejection',
        violation(at, 'changed the state and then rejected, which is not rolled back: reject first'),
      );
    }
    return response;
  }

  #report(kind: string, error: TypeError): void {
    if (this.#options.mode === 'strict' || !this.#reported.has(kind)) {
      this.#reported.add(kind);
      this.#options.onViolation(error);
    }
  }

  #fail(kind: string, error: TypeError): void {
    this.#report(kind, error);
    if (this.#options.mode === 'strict') {
      throw error;
    }
  }
}

interface Unsavable {
  /** The object that has the fault, or that holds the symbol. */
  readonly object: object;
  readonly what: string;
  readonly path: string;
}

/**
 * Checks the first `valuesMax` values of a state, and yields each value that is not plain data. It calls no code of the
 * application.
 * @param isStrict Also yields a `Map` or `Set` with hidden properties, because a snapshot would drop those properties.
 */
function* findUnsavable(state: unknown, valuesMax: number, isStrict: boolean): Generator<Unsavable, void> {
  // A Map's iterator also visits what is added meanwhile.
  const paths = new Map<object, () => string>();
  if (isReference(state)) {
    paths.set(state, () => 'state');
  }
  const memory = new MemoryRanges();
  let left = valuesMax;
  for (const [object, path] of paths) {
    const fault = typeof object === 'function' ? 'a function' : faultOf(object, inspect(object), memory);
    const what = fault ?? (isStrict ? hiddenPropertyOf(object) : null);
    if (what !== null) {
      yield { object, what, path: path() };
    }
    if (left <= 0) {
      continue;
    }
    const pathOf = (key: unknown): string =>
      types.isMap(object) ? `${path()}.get(${shown(key)})` : `${path()}.${String(key)}`;
    for (const [key, member] of membersOf(object)) {
      if (typeof member === 'symbol') {
        yield { object, what: 'a symbol', path: pathOf(key) };
      } else if (isReference(member) && !paths.has(member)) {
        paths.set(member, () => pathOf(key));
      }
      left -= 1;
      if (left === 0) {
        break;
      }
    }
  }
}

/**
 * Describes an own property of a `Map` or `Set`, or returns `null`. For example, immer freezes a `Map` or `Set` by
 * adding methods that throw. A snapshot drops those methods, so a node that has restarted would behave differently.
 */
function hiddenPropertyOf(object: object): string | null {
  const names = types.isMap(object) || types.isSet(object) ? Reflect.ownKeys(object) : [];
  const hidden = names.find((name) => !isGuard(object, name));
  return hidden === undefined
    ? null
    : `a ${nameOfClass(object)} with the hidden property '${String(hidden)}' (with immer, call setAutoFreeze(false))`;
}

/**
 * Yields the members of a container. It calls the prototype's methods, because during a copy-on-write snapshot a Map's
 * own methods would copy every member.
 */
function* membersOf(object: object): Generator<readonly [key: unknown, member: unknown], void> {
  const type = containerTypeOf(object);
  if (type === 'map') {
    for (const [key, member] of Map.prototype.entries.call(object)) {
      yield [key, key];
      yield [key, member];
    }
  } else if (type === 'set') {
    for (const member of Set.prototype.values.call(object)) {
      yield ['values()', member];
    }
  } else if (type === 'array') {
    yield* Array.prototype.entries.call(object);
  } else if (type !== null) {
    for (const key of Object.keys(object)) {
      yield [key, Object.getOwnPropertyDescriptor(object, key)?.value];
    }
  }
}

function shown(key: unknown): string {
  if (typeof key === 'string') {
    return `'${key}'`;
  }
  return isReference(key) ? 'an object' : String(key);
}

/** True for an object or a function. */
function isReference(value: unknown): value is object {
  return Object(value) === value;
}

function atPlaceOf(call: Error): string {
  const place = placeOf(call);
  return place === undefined ? '' : ` at ${place}`;
}

function violation({ logId }: ApplyContext, what: string): TypeError {
  return new TypeError(`the request of entry ${logId.term}:${logId.index} ${what}`);
}
