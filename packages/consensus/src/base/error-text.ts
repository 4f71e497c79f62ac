/** Describes the errors of an application for its author: what caused them, and where they were thrown. */

import { ConsensusError } from './errors.ts';
import { thrownOf } from './ports/apply-function.ts';
import { isError } from './realm.ts';

/** How many causes of an error are described. The limit also ends a cycle of causes. */
const CAUSES_MAX = 4;

/**
 * Returns the message of an error, followed by the messages of its causes: "fetch failed: connect ECONNREFUSED
 * 127.0.0.1:80". The message of a `ConsensusError` already explains its cause. Never throws.
 */
export function messageWithCauses(error: unknown): string {
  let text = thrownOf(error).message;
  try {
    let cause = error;
    for (let depth = 0; depth < CAUSES_MAX; depth += 1) {
      if (!isError(cause) || ConsensusError.is(cause)) {
        break;
      }
      // Also look into `errors`: a connection to a host name with several addresses fails with an `AggregateError` that
      // has no message.
      const { errors } = Object(cause);
      cause = cause.cause ?? Object(errors)[0];
      const message = isError(cause) || typeof cause === 'string' ? thrownOf(cause).message : '';
      if (!text.includes(message)) {
        text = text === '' ? message : `${text}: ${message}`;
      }
    }
  } catch {
    // A getter or proxy threw, so the remaining causes are unknown.
  }
  return text;
}

/**
 * Returns the first frame of an error's stack that is neither in Node.js nor in a dependency, such as
 * `topUp (file:///srv/app.ts:22:5)`. The frame differs between machines, so it must not be stored or sent. Never
 * throws.
 */
export function placeOf(error: unknown): string | undefined {
  const frames = Array.from(stackOf(error).matchAll(/^ +at (.*:\d+:\d+\)?)$/gm), ([, frame = '']) => frame);
  return frames.find((frame) => !/(^|[ (])node:|[/\\]node_modules[/\\]/.test(frame));
}

/** Returns ` at ` and the result of `placeOf`, or an empty text. */
export function atPlaceOf(error: unknown): string {
  const place = placeOf(error);
  return place === undefined ? '' : ` at ${place}`;
}

/**
 * Returns an error with only the name, messages and stack of `error`. Its other properties are dropped, because they
 * may refer to the replicated state.
 */
export function detachedError(error: unknown): Error {
  const { name } = thrownOf(error);
  const message = messageWithCauses(error);
  return Object.defineProperties(new Error(message), {
    name: { value: name },
    stack: { value: stackOf(error) || `${name}: ${message}` },
  });
}

function stackOf(error: unknown): string {
  try {
    return isError(error) ? String(error.stack ?? '') : '';
  } catch {
    return '';
  }
}
