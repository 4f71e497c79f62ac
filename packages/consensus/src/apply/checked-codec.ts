/**
 * The application's codec, as a node uses it: whatever it throws says what was not done.
 *
 * What can't be read is never appended: every node that applies it would stop, now and after each restart. So the
 * leader decodes first, and applies that value: decoding twice costs 1.2 times the CPU per write
 * (three nodes in one process, 256 writes of 256 B in flight).
 */

import { ConsensusError, PayloadTooLargeError, SerializationError } from '../base/errors.ts';
import { requestCodecOf, type ValueCodec } from '../codec/msgpack-codec.ts';
import type { Codec } from '../ports/codec.ts';
import type { StateMachine } from '../ports/state-machine.ts';
import { FoundPayloads } from './found-payloads.ts';
import { decodeInSession, encodeForSession, isInSession, isWrapped, unwrap, wrapPlain } from './session-bytes.ts';
import { validateRequest } from './validate-request.ts';

type Encode = (codec: Codec<unknown, unknown>, request: unknown, own: ValueCodec | null) => Uint8Array;
type Validator = Pick<StateMachine<unknown, unknown>, 'validate' | 'readsByCodec'>;

export class CheckedCodec implements Codec<unknown, unknown> {
  readonly id: string;
  /** Are payloads decoded as they are in the log, or only without what is around a request? See `StateMachine.readsByCodec`. */
  readonly readsWrapped: boolean;
  readonly #inner: Codec<unknown, unknown>;
  readonly #validator: Validator;
  readonly #maxRequestBytes: number;
  readonly #decoded = new FoundPayloads<unknown>();
  /** What writes and reads a request behind the head of a session without a copy; `null` for other codecs than the default. */
  readonly #own: ValueCodec | null;

  constructor(inner: Codec<unknown, unknown>, validator: Validator, maxRequestBytes: number) {
    this.id = inner.id;
    this.#inner = inner;
    this.#own = requestCodecOf(inner);
    this.#validator = validator;
    this.readsWrapped = validator.readsByCodec === true;
    this.#maxRequestBytes = maxRequestBytes;
  }

  /**
   * @throws SerializationError; also for what an older release or a damaged peer has encoded
   * @throws InvalidRequestError when the state machine refuses it
   */
  check(payload: Uint8Array): void {
    if (!isWrapped(payload)) {
      this.#check(payload);
    } else if (isInSession(payload)) {
      this.#check(payload, true);
    } else {
      const wrapped = unwrap(payload);
      if (wrapped.type === 'recovery') {
        throw new SerializationError('the request was not appended: only an offline recovery writes a recovery entry');
      }
      if ('request' in wrapped) {
        this.#check(wrapped.request);
      }
    }
  }

  #check(payload: Uint8Array, isInSession: boolean = false): void {
    let request: unknown;
    try {
      request = isInSession ? decodeInSession(this.#inner, payload, this.#own) : this.#inner.decodeRequest(payload);
    } catch (error) {
      const message = `the request was not appended: its ${payload.byteLength} bytes can't be decoded by '${this.id}'`;
      throw new SerializationError(message, error);
    }
    // A caller that looks at it may change it.
    if (this.#validator.validate === undefined) {
      this.#decoded.add(payload, request);
    } else {
      validateRequest(this.#validator, request);
    }
  }

  /** For the state machine, of a payload as it is given that. */
  decodeRequest(payload: Uint8Array): unknown {
    const decoded = this.#decoded.take(payload);
    if (decoded !== undefined) {
      return decoded.value;
    }
    if (!this.readsWrapped || !isWrapped(payload)) {
      return this.#inner.decodeRequest(payload);
    }
    if (isInSession(payload)) {
      return decodeInSession(this.#inner, payload, this.#own);
    }
    const wrapped = unwrap(payload);
    return 'request' in wrapped ? this.#inner.decodeRequest(wrapped.request) : undefined;
  }

  /** For others, of what the codec of the application made. */
  decode(request: Uint8Array): unknown {
    return this.#inner.decodeRequest(request);
  }

  /**
   * Once, on the node where it is proposed.
   * @throws SerializationError, PayloadTooLargeError
   */
  encodeRequest(request: unknown): Uint8Array {
    return this.#encode(request, encodePlain);
  }

  /** Encodes a request that goes straight to the state machine: the inverse of `decodeRequest`. */
  encodeForApply(request: unknown): Uint8Array {
    return this.readsWrapped ? encodePlain(this.#inner, request) : this.#inner.encodeRequest(request);
  }

  /** As `encodeRequest`, with room for the head of a session. */
  encodeForSession(request: unknown): Uint8Array {
    return this.#encode(request, encodeForSession);
  }

  #encode(request: unknown, encode: Encode): Uint8Array {
    let payload: Uint8Array;
    try {
      payload = encode(this.#inner, request, this.#own);
    } catch (error) {
      if (ConsensusError.is(error)) {
        throw error;
      }
      throw new SerializationError("the request can't be encoded", error);
    }
    if (payload.byteLength > this.#maxRequestBytes) {
      throw new PayloadTooLargeError(payload.byteLength, this.#maxRequestBytes);
    }
    return payload;
  }

  encodeResponse(response: unknown): Uint8Array {
    return this.#inner.encodeResponse(response);
  }

  decodeResponse(bytes: Uint8Array): unknown {
    return this.#inner.decodeResponse(bytes);
  }
}

function encodePlain(codec: Codec<unknown, unknown>, request: unknown): Uint8Array {
  return wrapPlain(codec.encodeRequest(request));
}
