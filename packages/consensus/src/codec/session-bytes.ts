/**
 * The payload formats that the library wraps around requests, or appends on its own behalf:
 *
 * ```text
 *   in a session  = mark | 1 : u8 | session : u64 | number : u64 | unacknowledged : u16 | request
 *   registration  = mark | 2 : u8 | ttl in ms : u64
 *   activation    = mark | 3 : u8 | version : u32           later requests have this version
 *   recovery      = mark | 4 : u8 | bump index : u64        the log continues after this index; see `bump-index.ts`
 *   no session    = request
 *                 | mark | 0 : u8 | request                 if the request itself starts with the mark
 * ```
 *
 * A session's ID is the index of the entry that registered it. Its requests are numbered from 1. The client has
 * acknowledged the responses up to `number - unacknowledged`.
 */
import { SerializationError } from '../base/errors.ts';
import type { Codec } from '../ports/codec.ts';
import { ByteReader, putCounter, u32At } from './bytes.ts';
import { requestCodecOf, type ValueCodec } from './msgpack-codec.ts';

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
const UNACKNOWLEDGED_OFFSET = 21;
const PLAIN_BYTES = 5;
const REGISTRATION_BYTES = 13;
const ACTIVATION_BYTES = 9;
const RECOVERY_BYTES = 13;

const SESSION_HEADER_BYTES = 23;

/** The maximum span from a session's oldest unacknowledged request to its newest. */
export const UNACKNOWLEDGED_MAX = 4096;

/** Identifies a request within a client session. */
export interface RequestNumber {
  /** The index of the entry that registered the session. */
  readonly sessionId: number;
  readonly number: number;
  /** The client has received the responses up to this number, or no longer needs them. */
  readonly acknowledgedUpTo: number;
}

export type WrappedRequest =
  | { readonly type: 'plain'; readonly request: Uint8Array }
  | (RequestNumber & { readonly type: 'in-session'; readonly request: Uint8Array })
  | { readonly type: 'registration'; readonly ttlMs: number }
  | { readonly type: 'activation'; readonly version: number }
  | { readonly type: 'recovery'; readonly bumpIndex: number };

/** Returns the payload for a request without a session. It is wrapped only if it starts with the mark. */
export function wrapPlain(request: Uint8Array): Uint8Array {
  if (!isWrapped(request)) {
    // Never return a `Buffer`: other nodes decode a plain `Uint8Array`, whose `slice` and `toString` behave
    // differently.
    const isPlain = request.constructor === Uint8Array;
    return isPlain ? request : new Uint8Array(request.buffer, request.byteOffset, request.byteLength);
  }
  return wrapped(new Uint8Array(PLAIN_BYTES + request.byteLength), PLAIN, request);
}

/**
 * Encodes a session's request, leaving space for the header. Frequent callers pass `defaultCodec` to skip the lookup.
 */
export function encodeForSession(
  codec: Pick<AnyCodec, 'encodeRequest'>,
  request: unknown,
  defaultCodec: ValueCodec | null = requestCodecOf(codec),
): Uint8Array {
  if (defaultCodec !== null) {
    return defaultCodec.encode(request, SESSION_HEADER_BYTES);
  }
  const plain = wrapPlain(codec.encodeRequest(request));
  return wrapped(new Uint8Array(SESSION_HEADER_BYTES + plain.byteLength), IN_SESSION, plain);
}

/** Decodes the request in a payload. Requires `isInSession`. */
export function decodeInSession(
  codec: Pick<AnyCodec, 'decodeRequest'>,
  payload: Uint8Array,
  defaultCodec: ValueCodec | null = requestCodecOf(codec),
): unknown {
  return defaultCodec === null
    ? codec.decodeRequest(requestIn(payload))
    : defaultCodec.decode(payload, SESSION_HEADER_BYTES);
}

/** Fills in the header of a payload that `encodeForSession` returned. */
export function putSessionHeader(bytes: Uint8Array, sessionId: number, number: number, acknowledgedUpTo: number): void {
  const unacknowledged = number - acknowledgedUpTo;
  putMark(bytes, IN_SESSION);
  putCounter(bytes, SESSION_ID_OFFSET, sessionId);
  putCounter(bytes, NUMBER_OFFSET, number);
  bytes[UNACKNOWLEDGED_OFFSET] = unacknowledged;
  bytes[UNACKNOWLEDGED_OFFSET + 1] = unacknowledged >>> 8;
}

/** True if the payload has a valid session header. The request after the header is not checked. */
export function isInSession(payload: Uint8Array): boolean {
  if (!isWrapped(payload) || payload[TYPE_OFFSET] !== IN_SESSION || payload.byteLength < SESSION_HEADER_BYTES) {
    return false;
  }
  const unacknowledged = unacknowledgedIn(payload);
  return unacknowledged > 0 && unacknowledged <= Math.min(numberIn(payload), UNACKNOWLEDGED_MAX);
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
  return number - unacknowledgedIn(payload);
}

/** Returns a view of the request after the header. Requires `isInSession`. */
export function requestIn(payload: Uint8Array): Uint8Array {
  const { buffer, byteOffset, byteLength } = payload;
  const request = new Uint8Array(buffer, byteOffset + SESSION_HEADER_BYTES, byteLength - SESSION_HEADER_BYTES);
  return isWrapped(request) ? plainIn(request) : request;
}

function unacknowledgedIn(payload: Uint8Array): number {
  return (payload[UNACKNOWLEDGED_OFFSET] ?? 0) + 256 * (payload[UNACKNOWLEDGED_OFFSET + 1] ?? 0);
}

function counterAt(bytes: Uint8Array, at: number): number {
  const low = u32At(bytes, at);
  const high = u32At(bytes, at + 4);
  // Avoids the sum when possible, because V8 would treat it, and everything derived from it, as a double.
  return high === 0 ? low : low + 2 ** 32 * high;
}

export function encodeRegistration(ttlMs: number): Uint8Array {
  const bytes = wrapped(new Uint8Array(REGISTRATION_BYTES), REGISTRATION, new Uint8Array(0));
  putCounter(bytes, PLAIN_BYTES, ttlMs);
  return bytes;
}

/** True for a registration and for a request in a session, valid or not. */
export function needsSessions(payload: Uint8Array): boolean {
  return isWrapped(payload) && (payload[TYPE_OFFSET] === REGISTRATION || payload[TYPE_OFFSET] === IN_SESSION);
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
 * Parses a payload. Requires `isWrapped`. The returned request is a view of the payload.
 * @throws SerializationError if the payload is malformed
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
    throw makeError(`unknown type ${type}`);
  }
  if (!isInSession(payload)) {
    throw makeError('invalid header');
  }
  return {
    type: 'in-session',
    sessionId: sessionIdIn(payload),
    number: numberIn(payload),
    acknowledgedUpTo: acknowledgedUpToIn(payload),
    request: requestIn(payload),
  };
}

/** The inverse of `wrapPlain`. */
function plainIn(request: Uint8Array): Uint8Array {
  if (request[TYPE_OFFSET] === PLAIN) {
    return request.subarray(PLAIN_BYTES);
  }
  throw makeError('nested session wrapper');
}

/** Writes the mark, the type and the request. The caller fills in the fields between them. */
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
  new SerializationError(`cannot decode a session request: ${problem}`, cause);
