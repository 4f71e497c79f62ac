/** Responses on their way out of the state machine: whoever asked, on whichever node, gets the same, and a copy. */
import { ApplyFailedError, type ConsensusError, IndeterminateError } from '../base/errors.ts';
import type { LogId, LogIndex } from '../core/ids.ts';
import type { ResultMapper } from '../engine/proposals.ts';
import { FailedRequest, thrownOf } from '../ports/apply-function.ts';
import type { Codec } from '../ports/codec.ts';

/** A response that was encoded when its entry was applied, or what that failed with. */
export class KeptResponse {
  readonly bytes: Uint8Array | null;
  readonly failure: unknown;

  constructor(bytes: Uint8Array | null, failure: unknown) {
    this.bytes = bytes;
    this.failure = failure;
  }
}

/** The result of an entry that the state machine never saw: whoever asked is told this. */
export class Refusal {
  readonly error: ConsensusError;

  constructor(error: ConsensusError) {
    this.error = error;
  }
}

/** What stands for a response that is needed later. Never throws: one that can't travel is a matter of its caller. */
export function kept(codec: Codec<unknown, unknown>, response: unknown): unknown {
  // What nobody can change is kept as it is.
  if (isPrimitiveData(response) || response instanceof KeptResponse) {
    return response;
  }
  try {
    return new KeptResponse(codec.encodeResponse(response), null);
  } catch (error) {
    return new KeptResponse(null, error);
  }
}

/** As `ResultMapper`, and is told what was proposed: so one function does for many requests. */
export type PayloadResultMapper<T> = (logId: LogId, response: unknown, payload: Uint8Array) => T;

export class ResultCodec {
  readonly #codec: Codec<unknown, unknown>;
  readonly #isAwaited: (index: LogIndex) => boolean;

  constructor(codec: Codec<unknown, unknown>, isAwaited: (index: LogIndex) => boolean) {
    this.#codec = codec;
    this.#isAwaited = isAwaited;
  }

  /** See `KeepResponse`. On most nodes nobody waits for a response. */
  keep({ index }: LogId, response: unknown): unknown {
    if (response instanceof FailedRequest || response instanceof Refusal) {
      return response;
    }
    return this.#isAwaited(index) ? kept(this.#codec, response) : undefined;
  }

  /** For a caller on this node: `answer` is given a copy. Throws what the caller is to be told instead of a response. */
  copying<T>(answer: PayloadResultMapper<T>, payload: Uint8Array): ResultMapper<T> {
    return (logId, response) => answer(logId, this.#copy(logId, response), payload);
  }

  #copy(logId: LogId, response: unknown): unknown {
    checkApplied(logId, response);
    const held = kept(this.#codec, response);
    return held instanceof KeptResponse ? this.decode(logId, bytesOf(logId, held)) : held;
  }

  /** For a caller on another node. Throws as `copying` does. */
  encode(logId: LogId, response: unknown): Uint8Array {
    checkApplied(logId, response);
    if (response instanceof KeptResponse) {
      return bytesOf(logId, response);
    }
    try {
      return this.#codec.encodeResponse(response);
    } catch (error) {
      throw notCarried(logId, error);
    }
  }

  decode(logId: LogId, bytes: Uint8Array): unknown {
    try {
      return this.#codec.decodeResponse(bytes);
    } catch (error) {
      throw notCarried(logId, error);
    }
  }
}

function checkApplied(logId: LogId, response: unknown): void {
  if (response instanceof FailedRequest) {
    throw new ApplyFailedError(logId, response.isUndone, response.thrown);
  }
  if (response instanceof Refusal) {
    throw response.error;
  }
}

function bytesOf(logId: LogId, { bytes, failure }: KeptResponse): Uint8Array {
  if (bytes === null) {
    throw notCarried(logId, failure);
  }
  return bytes;
}

/** The request is applied by now: that its response can't travel must not look like a request that was refused. */
function notCarried(logId: LogId, cause: unknown): IndeterminateError {
  const reason = "the request was applied, but its response can't be carried to whoever asked";
  return new IndeterminateError(`${reason}: ${thrownOf(cause).message}`, { logId, cause, isApplied: true });
}

/** Functions, symbols and broken text are for the codec to judge. */
function isPrimitiveData(response: unknown): boolean {
  switch (typeof response) {
    case 'string':
      return response.isWellFormed();
    case 'number':
    case 'boolean':
    case 'undefined':
    case 'bigint':
      return true;
    default:
      return response === null;
  }
}
