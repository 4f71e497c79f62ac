/** What the `apply` of an application gets and may return, whatever keeps its state. */

import { ConsensusError, StorageError, type ThrownError } from '../base/errors.ts';
import type { LogId } from '../core/ids.ts';
import type { JsonValue } from '../core/membership/membership.ts';

/** What `apply` may use besides state and request. It is the same on every node, and may be kept. */
export interface ApplyContext {
  readonly logId: LogId;
  /** When the leader appended the entry, ms since 1970, by the median of the voters' clocks; never goes back. */
  readonly timeMs: number;
  /** The request version in effect at this entry: see `versions`. Default 1. */
  readonly version: number;
}

/**
 * What `apply` may return: anything but a promise. Deferred work would interleave differently on each node, so an
 * `async` function does not compile. Use this type in your own functions that take an `apply`:
 * `apply: (state: State, request: Request) => Synchronous<Response>`.
 */
export type Synchronous<Response> =
  Response extends PromiseLike<unknown> ? 'apply must be synchronous: await first, and propose the result' : Response;

/** Catches what bypassed the types. The caller decides what becomes of the request. */
export function assertSynchronous(response: unknown, outcome: string): void {
  if (!(response instanceof Promise)) {
    return;
  }
  // Nobody awaits it, and a later rejection must not end the process.
  response.catch(() => undefined);
  throw new TypeError(`apply returned a promise, and must be synchronous: ${outcome}`);
}

/** The type of the state as a query sees it. */

/**
 * `T` without the means to change it, at any depth: properties are `readonly`, and arrays, `Map`s and `Set`s are their
 * read-only counterparts. Use it for the parameters of functions that queries call.
 *
 * Dates, binary data and classes with private members keep their types, because other functions would not accept a
 * mapped type in their place. `MemStateMachine` checks at run time that a query does not change them.
 */
export type DeepReadonly<T> = unknown extends T
  ? T
  : T extends Primitive | Date | ArrayBuffer | ArrayBufferView | ((...given: never) => unknown)
    ? T
    : T extends ReadonlyMap<infer Key, infer Value>
      ? ReadonlyMap<DeepReadonly<Key>, DeepReadonly<Value>> & OwnMembers<T, Map<Key, Value>>
      : T extends ReadonlySet<infer Item>
        ? ReadonlySet<DeepReadonly<Item>> & OwnMembers<T, Set<Item>>
        : T extends readonly (infer Item)[]
          ? Item[] extends T
            ? readonly DeepReadonly<Item>[]
            : ReadonlyMembers<T>
          : { [Name in keyof T]: T[Name] } extends T
            ? ReadonlyMembers<T>
            : T;

type Primitive = string | number | bigint | boolean | symbol | null | undefined;

type ReadonlyMembers<T> = { readonly [Name in keyof T]: DeepReadonly<T[Name]> };

/** The members that a subclass adds to `Base`. */
type OwnMembers<T, Base> = keyof T extends keyof Base ? unknown : ReadonlyMembers<Omit<T, keyof Base>>;

/**
 * The result of `apply` for a request that threw. The entry is committed, so stopping for it would stop every node,
 * again after each restart. Instead only the request fails, in the same way on every node.
 */

/** The result of a request for which the application threw. */
export class FailedRequest {
  readonly error: unknown;
  /** Did the request leave no trace in the state? */
  readonly isUndone: boolean;
  /** What callers see. Captured at once, because the error may refer to state that keeps changing. */
  readonly thrown: ThrownError;

  /**
   * For state machines that catch what an application's function throws.
   * @throws the error itself if other nodes may not hit it: memory or stack ran out, or the system or a store failed.
   *   Continuing would make this node's state diverge.
   */
  constructor(error: unknown, { isUndone }: { readonly isUndone: boolean }) {
    if (isOfThisNode(error)) {
      throw error;
    }
    this.error = error;
    this.isUndone = isUndone;
    this.thrown = thrownOf(error);
  }
}

/** A fatal error that names the entry, so that an operator can skip it if no node can apply it. */
export function entryFailure({ term, index }: LogId, cause: unknown): ConsensusError {
  if (isOfStore(cause)) {
    return cause;
  }
  return new StorageError(`the state machine failed at entry ${term}:${index}: ${thrownOf(cause).message}`, cause);
}

/** Errors may be wrapped, and may name each other as cause. */
const CAUSES_MAX = 16;

function isOfThisNode(error: unknown): boolean {
  try {
    let cause = error;
    for (let depth = 0; depth < CAUSES_MAX && cause instanceof Error; depth += 1) {
      if (isOfStore(cause) || isOfMachine(cause)) {
        return true;
      }
      cause = cause.cause;
    }
  } catch {
    // A getter or proxy threw, as it would on every node.
  }
  return false;
}

/** Serialization fails on all nodes alike; any other error of the library is local to this one. */
function isOfStore(error: unknown): error is ConsensusError {
  return ConsensusError.is(error) && error.code !== 'SERIALIZATION';
}

/** Matches V8's exact words: an application's errors may mention allocations too, or quote a request. */
const OUT_OF_MEMORY = /^(Maximum call stack size exceeded|Array buffer allocation failed|WebAssembly\.\w+\(\): .*)$/;

function isOfMachine(error: Error & { readonly syscall?: unknown; readonly code?: unknown }): boolean {
  if (typeof error.syscall === 'string' || error.code === 'ERR_MEMORY_ALLOCATION_FAILED') {
    return true;
  }
  return error instanceof RangeError && OUT_OF_MEMORY.test(error.message);
}

const TEXT_LENGTH_MAX = 2000;

/** Never throws, whatever was thrown. */
export function thrownOf(error: unknown): ThrownError {
  try {
    if (!(error instanceof Error)) {
      return { name: 'Error', message: textOf(error), fields: {} };
    }
    return { name: textOf(error.name), message: textOf(error.message), fields: fieldsOf(error) };
  } catch {
    return { name: 'Error', message: 'it threw something that shows no message', fields: {} };
  }
}

function textOf(value: unknown): string {
  return String(value).slice(0, TEXT_LENGTH_MAX).toWellFormed();
}

function fieldsOf(error: Error): ThrownError['fields'] {
  const fields: [string, JsonValue][] = [];
  for (const [name, value] of Object.entries(error)) {
    const json = jsonOf(value);
    if (json !== undefined && json.length <= TEXT_LENGTH_MAX) {
      fields.push([name, JSON.parse(json)]);
    }
  }
  return Object.fromEntries(fields);
}

/** `undefined` if JSON can't represent it. */
function jsonOf(value: unknown): string | undefined {
  try {
    return JSON.stringify(value);
  } catch {
    return undefined;
  }
}
