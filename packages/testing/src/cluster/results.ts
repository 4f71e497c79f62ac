/** Compares the results that different state machines have for the same entry. */

import { inspect } from 'node:util';
import { FailedRequest } from 'zlayer-consensus';
import type { Command } from 'zlayer-consensus/ports';
import { copyOfData } from 'zlayer-consensus/toolkit';
import { differenceOf } from '../difference.ts';

/** A state machine whose results are compared. */
export interface Source {
  /** Its name in messages. */
  readonly name: string;
  /** The `TestRelease` from which it was created. */
  readonly release: object;
}

/** `unknown`: the outcome was too large to be stored under its idempotency key. */
type Outcome = 'returned a value' | 'rejected' | 'threw' | 'unknown';

interface Result {
  readonly source: Source;
  readonly outcome: Outcome;
  /** `null` for an error, whose message may differ between nodes. */
  readonly response: unknown;
}

/**
 * Within one release, the responses must be equal. Another release may change their contents, but not whether a request
 * returns a value, rejects or throws.
 */
export class Results {
  /** By log index, the first result of each release. */
  readonly #results = new Map<number, Result[]>();
  readonly #releases = new Set<object>();

  /** Records a response, and describes how it differs from earlier ones for the same entry. */
  compare({ request, context }: Command<unknown>, source: Source, response: unknown): string | null {
    const { index } = context.logId;
    const outcome = outcomeOf(response, source);
    const result = { source, outcome, response: outcome === 'threw' ? null : copyOfData(response) };
    this.#releases.add(source.release);
    // The response to a repeated idempotency key comes from the release that this replica ran at the first call.
    const mayBeStored = this.#releases.size > 1 && 'app' in source.release && 'idempotency' in Object(request);
    const earlier = this.#results.get(index) ?? [];
    for (const other of earlier) {
      const isSameRelease = other.source.release === source.release && !mayBeStored;
      const difference =
        outcomeDifference(result, other) ?? (isSameRelease ? differenceOf(result.response, other.response) : null);
      if (difference !== null) {
        const names = `${source.name} and ${other.source.name}`;
        return `${names} have different results for entry ${index}, ${inspect(request)}: ${difference}`;
      }
    }
    if (!earlier.some((other) => other.source.release === source.release)) {
      this.#results.set(index, [...earlier, result]);
    }
    return null;
  }
}

function outcomeDifference(one: Result, other: Result): string | null {
  const mayBeEqual = one.outcome === other.outcome || [one.outcome, other.outcome].includes('unknown');
  return mayBeEqual ? null : `${one.source.name} ${one.outcome}, but ${other.source.name} ${other.outcome}`;
}

/** An application responds with an `AppResponse`, in which `failure` describes a repeated idempotency key. */
function outcomeOf(response: unknown, { release }: Source): Outcome {
  const { failure, error } = 'app' in release ? Object(response) : { failure: undefined, error: undefined };
  if (response instanceof FailedRequest || failure === 'threw') {
    return 'threw';
  }
  if (failure === 'not-retained') {
    return 'unknown';
  }
  return error === undefined && failure === undefined ? 'returned a value' : 'rejected';
}
