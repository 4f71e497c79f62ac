/**
 * Passes responses from the state machine to callers. A response may be part of the state, so it is encoded before the
 * next entry is applied. A local caller gets a decoded copy, and therefore the same value as a remote caller.
 */
import { detachedError } from '../../base/error-text.ts';
import { ApplyFailedError, type ConsensusError, IndeterminateError } from '../../base/errors.ts';
import { FailedRequest, thrownOf } from '../../base/ports/apply-function.ts';
import type { Codec } from '../../base/ports/codec.ts';
import type { LogId } from '../../core/ids.ts';

/**
 * A response that was encoded when its entry was applied, or the error with which encoding failed. A state machine that
 * has applied a request but cannot build its response may return an instance with `bytes: null`. The caller then gets
 * `INDETERMINATE` with `isApplied`.
 */
export class EncodedResponse {
  readonly bytes: Uint8Array | null;
  readonly failure: unknown;

  constructor(bytes: Uint8Array | null, failure: unknown) {
    this.bytes = bytes;
    this.failure = failure;
  }
}

/** The result of an entry that was not passed to the state machine. The caller receives `error`. */
export class RejectedResult {
  readonly error: ConsensusError;

  constructor(error: ConsensusError) {
    this.error = error;
  }
}

/** Returns an immutable form of a response. Never throws: an encoding error affects only the caller, not the node. */
export function captureResponse(codec: Codec<unknown, unknown>, response: unknown): unknown {
  // Immutable values need no copy.
  if (isPrimitiveData(response) || response instanceof EncodedResponse || isFailure(response)) {
    return response;
  }
  try {
    return new EncodedResponse(codec.encodeResponse(response), null);
  } catch (error) {
    return new EncodedResponse(null, error);
  }
}

/** Converts a response into the caller's result. It gets the proposal's payload, so it can serve many requests. */
export type PayloadResultMapper<T> = (logId: LogId, response: unknown, payload: Uint8Array) => T;

export class ResultCodec {
  readonly #codec: Codec<unknown, unknown>;

  constructor(codec: Codec<unknown, unknown>) {
    this.#codec = codec;
  }

  /** Returns a copy of a response for a local caller, or throws the error that the caller must receive. */
  copy(logId: LogId, response: unknown): unknown {
    throwIfFailure(logId, response);
    const captured = captureResponse(this.#codec, response);
    return captured instanceof EncodedResponse ? this.decode(logId, bytesOf(logId, captured)) : captured;
  }

  /** Encodes a response for a caller on another node, or throws the error that the caller must receive. */
  encode(logId: LogId, response: unknown): Uint8Array {
    throwIfFailure(logId, response);
    if (response instanceof EncodedResponse) {
      return bytesOf(logId, response);
    }
    try {
      return this.#codec.encodeResponse(response);
    } catch (error) {
      throw notTransferable(logId, error);
    }
  }

  decode(logId: LogId, bytes: Uint8Array): unknown {
    try {
      return this.#codec.decodeResponse(bytes);
    } catch (error) {
      throw notTransferable(logId, error);
    }
  }
}

function isFailure(response: unknown): boolean {
  return response instanceof FailedRequest || response instanceof RejectedResult;
}

function throwIfFailure(logId: LogId, response: unknown): void {
  if (response instanceof FailedRequest) {
    const { isUndone, thrown, source, error } = response;
    throw new ApplyFailedError(logId, isUndone, thrown, { source, cause: detachedError(error) });
  }
  if (response instanceof RejectedResult) {
    throw response.error;
  }
}

function bytesOf(logId: LogId, { bytes, failure }: EncodedResponse): Uint8Array {
  if (bytes === null) {
    throw notTransferable(logId, failure);
  }
  return bytes;
}

/**
 * Returns the error for a response that the codec cannot handle. The request has been applied, so the error must not
 * look like a rejection, which would invite a retry.
 */
function notTransferable(logId: LogId, cause: unknown): IndeterminateError {
  const reason = 'the request was applied, but its response cannot be encoded or decoded';
  return new IndeterminateError(`${reason}: ${thrownOf(cause).message}`, { logId, cause, isApplied: true });
}

/**
 * True for a primitive value that needs no encoding. Functions, symbols and ill-formed strings are left to the codec,
 * which may reject them.
 */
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
