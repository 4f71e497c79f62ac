/**
 * Requests of client sessions, as they lie in the log beside those that have none:
 *
 * ```text
 *   in a session  = mark | 1 : u8 | session : u64 | number : u64 | unanswered : u16 | request
 *   registration  = mark | 2 : u8 | ttl in ms : u64
 *   activation    = mark | 3 : u8 | version : u32           requests are of this version from here on
 *   recovery      = mark | 4 : u8 | bump index : u64        the log continues after this index; see `bump-index.ts`
 *   in none       = request
 *                 | mark | 0 : u8 | request        where the request itself begins with the mark
 * ```
 *
 * A session is named by the index of the entry that registered it. Its requests are numbered from 1; all up to
 * `number - unanswered` have had their answers.
 */
import { SerializationError } from '../base/errors.ts';
import { ByteReader, putCounter, u32At } from '../codec/bytes.ts';
import { requestCodecOf, type ValueCodec } from '../codec/msgpack-codec.ts';
import type { Codec } from '../ports/codec.ts';

type AnyCodec = Codec<unknown, unknown>;

const [MARK_0, MARK_1, MARK_2, MARK_3] = [0xc1, 0x5e, 0x55, 0x10];
const PLAIN = 0;
const IN_SESSION = 1;
const REGISTRATION = 2;
const ACTIVATION = 3;
const RECOVERY = 4;

const TYPE_OFFSET = 4;
const SESSION_ID_OFFSET = 5;
const NUMBER_OFFSET = 13;
const UNANSWERED_OFFSET = 21;
const PLAIN_BYTES = 5;
const REGISTRATION_BYTES = 13;
const ACTIVATION_BYTES = 9;
const RECOVERY_BYTES = 13;

/** What a session adds to each request. */
const SESSION_HEAD_BYTES = 23;

/** The maximum span from a session's oldest unanswered request to its newest. */
export const UNACKNOWLEDGED_MAX = 4096;

/** Which request of which session it is. */
export interface RequestNumber {
  /** The index of the entry that registered it. */
  readonly sessionId: number;
  readonly number: number;
  /** The caller has the answers to all up to this one, or wants none any more. */
  readonly acknowledgedUpTo: number;
}

export type WrappedRequest =
  | { readonly type: 'plain'; readonly request: Uint8Array }
  | (RequestNumber & { readonly type: 'in-session'; readonly request: Uint8Array })
  | { readonly type: 'registration'; readonly ttlMs: number }
  | { readonly type: 'activation'; readonly version: number }
  | { readonly type: 'recovery'; readonly bumpIndex: number };

/** For a request without a session. Most are returned as they are. */
export function wrapPlain(request: Uint8Array): Uint8Array {
  if (!isWrapped(request)) {
    // No `Buffer`: other nodes decode a `Uint8Array`, whose `slice` and `toString` do something else.
    const isPlain = request.constructor === Uint8Array;
    return isPlain ? request : new Uint8Array(request.buffer, request.byteOffset, request.byteLength);
  }
  return wrapped(new Uint8Array(PLAIN_BYTES + request.byteLength), PLAIN, request);
}

/** Encodes a session's request, leaving room for the head. Frequent callers pass `own` to skip the lookup. */
export function encodeForSession(
  codec: Pick<AnyCodec, 'encodeRequest'>,
  request: unknown,
  own: ValueCodec | null = requestCodecOf(codec),
): Uint8Array {
  if (own !== null) {
    return own.encode(request, SESSION_HEAD_BYTES);
  }
  const plain = wrapPlain(codec.encodeRequest(request));
  return wrapped(new Uint8Array(SESSION_HEAD_BYTES + plain.byteLength), IN_SESSION, plain);
}

/** The request in a payload that `isInSession`. */
export function decodeInSession(
  codec: Pick<AnyCodec, 'decodeRequest'>,
  payload: Uint8Array,
  own: ValueCodec | null = requestCodecOf(codec),
): unknown {
  return own === null ? codec.decodeRequest(requestIn(payload)) : own.decode(payload, SESSION_HEAD_BYTES);
}

/** Fills in the head of what `encodeForSession` returned. */
export function putSessionHeader(bytes: Uint8Array, sessionId: number, number: number, acknowledgedUpTo: number): void {
  const unanswered = number - acknowledgedUpTo;
  putMark(bytes, IN_SESSION);
  putCounter(bytes, SESSION_ID_OFFSET, sessionId);
  putCounter(bytes, NUMBER_OFFSET, number);
  bytes[UNANSWERED_OFFSET] = unanswered;
  bytes[UNANSWERED_OFFSET + 1] = unanswered >>> 8;
}

/** Is it a request of a session, with a head that can be right? What is behind that is not looked at. */
export function isInSession(payload: Uint8Array): boolean {
  if (!isWrapped(payload) || payload[TYPE_OFFSET] !== IN_SESSION || payload.byteLength < SESSION_HEAD_BYTES) {
    return false;
  }
  const unanswered = unansweredIn(payload);
  return unanswered > 0 && unanswered <= Math.min(numberIn(payload), UNACKNOWLEDGED_MAX);
}

/** A cheaper `isInSession`, for a payload that was already validated. */
export function isKnownInSession(payload: Uint8Array): boolean {
  return payload[TYPE_OFFSET] === IN_SESSION && isWrapped(payload);
}

/** Requires `isInSession`. */
export function sessionIdIn(payload: Uint8Array): number {
  return counterAt(payload, SESSION_ID_OFFSET);
}

/** Requires `isInSession`. */
export function numberIn(payload: Uint8Array): number {
  return counterAt(payload, NUMBER_OFFSET);
}

/** Requires `isInSession`. */
export function acknowledgedUpToIn(payload: Uint8Array, number: number = numberIn(payload)): number {
  return number - unansweredIn(payload);
}

/** What is behind the head of a payload that `isInSession`: a view. */
export function requestIn(payload: Uint8Array): Uint8Array {
  const { buffer, byteOffset, byteLength } = payload;
  const request = new Uint8Array(buffer, byteOffset + SESSION_HEAD_BYTES, byteLength - SESSION_HEAD_BYTES);
  return isWrapped(request) ? plainIn(request) : request;
}

function unansweredIn(payload: Uint8Array): number {
  return (payload[UNANSWERED_OFFSET] ?? 0) + 256 * (payload[UNANSWERED_OFFSET + 1] ?? 0);
}

function counterAt(bytes: Uint8Array, at: number): number {
  const low = u32At(bytes, at);
  const high = u32At(bytes, at + 4);
  // A sum would be a floating-point number, and so would all that is computed from it.
  return high === 0 ? low : low + 2 ** 32 * high;
}

export function encodeRegistration(ttlMs: number): Uint8Array {
  const bytes = wrapped(new Uint8Array(REGISTRATION_BYTES), REGISTRATION, new Uint8Array(0));
  putCounter(bytes, PLAIN_BYTES, ttlMs);
  return bytes;
}

export function encodeActivation(version: number): Uint8Array {
  const bytes = wrapped(new Uint8Array(ACTIVATION_BYTES), ACTIVATION, new Uint8Array(0));
  new DataView(bytes.buffer).setUint32(PLAIN_BYTES, version, true);
  return bytes;
}

/** Only the leader creates activations; it accepts none from others. */
export function isActivation(payload: Uint8Array): boolean {
  return isWrapped(payload) && payload[TYPE_OFFSET] === ACTIVATION;
}

export function encodeRecovery(bumpIndex: number): Uint8Array {
  const bytes = wrapped(new Uint8Array(RECOVERY_BYTES), RECOVERY, new Uint8Array(0));
  putCounter(bytes, PLAIN_BYTES, bumpIndex);
  return bytes;
}

/** The index in a recovery entry; `null` for any other payload. Only the offline tools create such entries. */
export function bumpIndexIn(payload: Uint8Array): number | null {
  const request = isWrapped(payload) && payload[TYPE_OFFSET] === RECOVERY ? unwrap(payload) : null;
  return request?.type === 'recovery' ? request.bumpIndex : null;
}

export function isWrapped(payload: Uint8Array): boolean {
  return payload[0] === MARK_0 && payload[1] === MARK_1 && payload[2] === MARK_2 && payload[3] === MARK_3;
}

/**
 * `payload` is wrapped. The request in it is a view.
 * @throws SerializationError when it can't be what this file describes
 */
export function unwrap(payload: Uint8Array): WrappedRequest {
  const reader = new ByteReader(payload, makeError);
  reader.u32();
  const type = reader.u8();
  if (type === PLAIN) {
    return { type: 'plain', request: reader.raw(reader.remaining) };
  }
  if (type === REGISTRATION) {
    const ttlMs = reader.counter();
    reader.end();
    return { type: 'registration', ttlMs };
  }
  if (type === ACTIVATION) {
    const version = reader.u32();
    reader.end();
    return { type: 'activation', version };
  }
  if (type === RECOVERY) {
    const bumpIndex = reader.counter();
    reader.end();
    return { type: 'recovery', bumpIndex };
  }
  if (type !== IN_SESSION) {
    throw makeError(`it is of type ${type}`);
  }
  if (!isInSession(payload)) {
    throw makeError('its head can not be right');
  }
  return {
    type: 'in-session',
    sessionId: sessionIdIn(payload),
    number: numberIn(payload),
    acknowledgedUpTo: acknowledgedUpToIn(payload),
    request: requestIn(payload),
  };
}

/** What `wrapPlain` was given. */
function plainIn(request: Uint8Array): Uint8Array {
  if (request[TYPE_OFFSET] === PLAIN) {
    return request.subarray(PLAIN_BYTES);
  }
  throw makeError('there is another one in it');
}

/** Fills in all but what stands between type and request. */
function wrapped(bytes: Uint8Array, type: number, request: Uint8Array): Uint8Array {
  putMark(bytes, type);
  bytes.set(request, bytes.byteLength - request.byteLength);
  return bytes;
}

function putMark(bytes: Uint8Array, type: number): void {
  bytes[0] = MARK_0;
  bytes[1] = MARK_1;
  bytes[2] = MARK_2;
  bytes[3] = MARK_3;
  bytes[TYPE_OFFSET] = type;
}

const makeError = (problem: string, cause?: unknown): SerializationError =>
  new SerializationError(`this is no request of a session: ${problem}`, cause);
