/**
 * The result of `apply` for a request that threw. The entry is committed, so stopping for it would stop every node,
 * again after each restart. Instead only the request fails, in the same way on every node.
 */

import { ConsensusError, StorageError, type ThrownError } from '../base/errors.ts';
import type { LogId } from '../core/ids.ts';
import type { JsonValue } from '../core/membership/membership.ts';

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
