/** The decoder, encoder and checksum repair of each recorded format, and the property that all formats must have. */

import { decodeChange, encodeChange } from '../../../packages/consensus/src/adapters/storage/wal/log-format.ts';
import { ConsensusError, type ErrorCode } from '../../../packages/consensus/src/base/errors.ts';
import { corruptionErrorIn } from '../../../packages/consensus/src/codec/bytes.ts';
import {
  decodeRequestBatch,
  decodeResponseBatch,
  encodeRequestBatch,
  encodeResponseBatch,
} from '../../../packages/consensus/src/codec/peer/call-batch.ts';
import { decodeMessage, encodeMessage } from '../../../packages/consensus/src/codec/peer/message-bytes.ts';
import {
  decodeEnvelope,
  decodeHandshakeResponse,
  decodeLocalIdentity,
  decodePeerRequest,
  decodePeerResponse,
  encodeEnvelope,
  encodeHandshakeResponse,
  encodeLocalIdentity,
  encodePeerRequest,
  encodePeerResponse,
} from '../../../packages/consensus/src/codec/peer/peer-bytes.ts';
import { decodeEntries, encodeRecord } from '../../../packages/consensus/src/codec/record.ts';
import {
  decodeReply,
  decodeRequest,
  encodeReply,
  encodeRequest,
  isMethodName,
  METHODS,
  type MethodName,
} from '../../../packages/consensus/src/codec/rpc/methods.ts';
import type { Message } from '../../../packages/consensus/src/core/message.ts';
import { msgpackCodec } from '../../../packages/consensus/src/data/msgpack-codec.ts';
import type { FormatName } from '../recording/recording.ts';
import { repairCallBody, repairChecksummed, repairMessage, repairRecords, repairRequest } from '../repair.ts';
import { Finding, type FrameOutcome } from '../run/target.ts';

export interface Format {
  /** Must reject invalid bytes with an error whose code is `rejectionCode`, and throw nothing else. */
  readonly read: (bytes: Uint8Array) => unknown;
  readonly write: (value: unknown) => Uint8Array;
  readonly repair: (bytes: Uint8Array) => void;
  readonly rejectionCode: ErrorCode;
  /** True if each value has exactly one encoding. Accepted bytes must then encode back to themselves. */
  readonly isCanonical: boolean;
}

interface TypedFormat<T> extends Omit<Format, 'read' | 'write' | 'repair' | 'rejectionCode' | 'isCanonical'> {
  readonly read: (bytes: Uint8Array) => T;
  readonly write: (value: T) => Uint8Array;
  readonly repair?: Format['repair'];
  readonly rejectionCode?: ErrorCode;
  readonly isCanonical?: boolean;
}

/** Erases the value type, so that all formats fit in one table. Safe: a format only writes values that it has read. */
function format<T>({ write, ...rest }: TypedFormat<T>): Format {
  const written = write as Format['write'];
  return { repair: repairChecksummed, rejectionCode: 'PROTOCOL', isCanonical: true, ...rest, write: written };
}

const corruption = corruptionErrorIn('record');
const values = msgpackCodec<unknown, unknown>();

/** The request and the reply of every method in the table. JSON fields may come in any order. */
function methodFormats<Name extends MethodName>(method: Name): [string, Format][] {
  const body = { repair: repairCallBody, isCanonical: false };
  const request = format({
    ...body,
    read: (bytes) => decodeRequest(method, bytes),
    write: (value) => encodeRequest(method, value, 1).body,
  });
  const reply = format({
    ...body,
    read: (bytes) => decodeReply(method, bytes),
    write: (value) => encodeReply(method, value),
  });
  return [
    [`${method} request`, request],
    [`${method} reply`, reply],
  ];
}

// Safe: `methodFormats` returns both names for every method.
const METHOD_FORMATS = Object.fromEntries(Object.keys(METHODS).filter(isMethodName).flatMap(methodFormats)) as Record<
  `${MethodName} ${'request' | 'reply'}`,
  Format
>;

export const FORMATS: Readonly<Record<FormatName, Format>> = {
  ...METHOD_FORMATS,
  message: format({ read: decodeMessage, write: writeMessage, repair: repairMessage }),
  envelope: format({ read: decodeEnvelope, write: encodeEnvelope }),
  'local identity': format({ read: decodeLocalIdentity, write: encodeLocalIdentity }),
  handshake: format({ read: decodeHandshakeResponse, write: encodeHandshakeResponse }),
  'peer request': format({
    read: decodePeerRequest,
    write: (request) => Buffer.concat(encodePeerRequest(request)),
    repair: repairRequest,
  }),
  'peer response': format({
    read: decodePeerResponse,
    write: (response) => Buffer.concat(encodePeerResponse(response)),
  }),
  'request batch': format({
    read: decodeRequestBatch,
    write: encodeRequestBatch,
    repair: () => undefined,
    isCanonical: false,
  }),
  'response batch': format({ read: decodeResponseBatch, write: encodeResponseBatch, repair: () => undefined }),
  'request value': format({
    read: values.decodeRequest,
    write: values.encodeRequest,
    repair: () => undefined,
    rejectionCode: 'SERIALIZATION',
    isCanonical: false,
  }),
  'response value': format({
    read: values.decodeResponse,
    write: values.encodeResponse,
    repair: () => undefined,
    rejectionCode: 'SERIALIZATION',
    isCanonical: false,
  }),
  'log entry': format({
    read: (bytes) => decodeEntries(bytes, 1),
    write: (entries) => new Uint8Array(Buffer.concat(entries.map(encodeRecord))),
    repair: repairRecords,
    rejectionCode: 'CORRUPTION',
  }),
  'log change': format({
    read: (bytes) => decodeChange(bytes, corruption),
    write: encodeChange,
    rejectionCode: 'CORRUPTION',
    isCanonical: false,
  }),
};

/** Copies the entries, because the encoder would otherwise reuse the bytes cached for the decoded array. */
function writeMessage(message: Message): Uint8Array {
  const isAppend = message.type === 'append-request';
  return Buffer.concat(encodeMessage(isAppend ? { ...message, entries: [...message.entries] } : message));
}

/**
 * Checks that the bytes are either rejected with the format's error code, or re-encode to themselves, which shows that
 * the decoder ignored none of them.
 * @throws Finding otherwise
 */
export function tryFormat(name: string, format: Format, bytes: Uint8Array): FrameOutcome {
  const value = readOrReject(name, format, bytes);
  if (value === REJECTED) {
    return 'rejected';
  }
  const written = writeAgain(name, format, { value, bytes });
  // If a value has several encodings, a second round trip must at least be stable.
  const expected = format.isCanonical ? bytes : writeAgain(name, format, { value: format.read(written), bytes });
  if (Buffer.compare(written, expected) !== 0) {
    throw new Finding(`${name}: accepted, but re-encodes to ${Buffer.from(written).toString('hex')}`, bytes);
  }
  return 'accepted';
}

const REJECTED: unique symbol = Symbol('rejected');

function readOrReject(name: string, { read, rejectionCode }: Format, bytes: Uint8Array): unknown {
  try {
    return read(bytes);
  } catch (error) {
    if (ConsensusError.is(error) && error.code === rejectionCode) {
      return REJECTED;
    }
    throw new Finding(`${name}: rejected with ${String(error)}, expected ${rejectionCode}`, bytes, error);
  }
}

function writeAgain(
  name: string,
  { write }: Format,
  { value, bytes }: { readonly value: unknown; readonly bytes: Uint8Array },
): Uint8Array {
  try {
    return write(value);
  } catch (error) {
    throw new Finding(`${name}: accepted, but cannot be re-encoded: ${String(error)}`, bytes, error);
  }
}
