/** The decoder, encoder and checksum repair of each recorded format, and the property that all formats must have. */

import type { ErrorCode } from '../../../packages/consensus/src/base/errors.ts';
import { corruptionErrorIn } from '../../../packages/consensus/src/codec/bytes.ts';
import { decodeMessage, encodeMessage } from '../../../packages/consensus/src/codec/message-bytes.ts';
import { msgpackCodec } from '../../../packages/consensus/src/codec/msgpack-codec.ts';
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
} from '../../../packages/consensus/src/codec/peer-bytes.ts';
import { decodeEntries, encodeEntries } from '../../../packages/consensus/src/codec/record.ts';
import type { Message } from '../../../packages/consensus/src/core/message.ts';
import {
  decodeReply,
  decodeRequest,
  encodeReply,
  encodeRequest,
  isMethodName,
  METHODS,
  type MethodName,
} from '../../../packages/consensus/src/rpc/methods.ts';
import { decodeChange, encodeChange } from '../../../packages/consensus/src/storage/wal/log-format.ts';
import { repairCallBody, repairMessage, repairRecords, repairRequest, repairSealed } from '../mutation/repair.ts';
import type { FormatName } from '../recording/recording.ts';

export interface Format {
  /** Must reject invalid bytes with an error whose code is `rejectionCode`, and throw nothing else. */
  readonly read: (bytes: Uint8Array) => unknown;
  readonly write: (value: unknown) => Uint8Array;
  readonly repair: (bytes: Uint8Array) => void;
  readonly refusal: ErrorCode;
  /** True if each value has exactly one encoding. Accepted bytes must then encode back to themselves. */
  readonly isCanonical: boolean;
}

interface TypedFormat<T> extends Omit<Format, 'read' | 'write' | 'repair' | 'refusal' | 'isCanonical'> {
  readonly read: (bytes: Uint8Array) => T;
  readonly write: (value: T) => Uint8Array;
  readonly repair?: Format['repair'];
  readonly refusal?: ErrorCode;
  readonly isCanonical?: boolean;
}

/** Erases the value type, so that all formats fit in one table. Safe: a format only writes values that it has read. */
function format<T>({ write, ...rest }: TypedFormat<T>): Format {
  const written = write as Format['write'];
  return { repair: repairSealed, refusal: 'PROTOCOL', isCanonical: true, ...rest, write: written };
}

const damaged = corruptionErrorIn('record');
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
  introduction: format({ read: decodeHandshakeResponse, write: encodeHandshakeResponse }),
  'peer request': format({
    read: decodePeerRequest,
    write: (request) => Buffer.concat(encodePeerRequest(request)),
    repair: repairRequest,
  }),
  'peer response': format({
    read: decodePeerResponse,
    write: (response) => Buffer.concat(encodePeerResponse(response)),
  }),
  'request value': format({
    read: values.decodeRequest,
    write: values.encodeRequest,
    repair: () => undefined,
    refusal: 'SERIALIZATION',
    isCanonical: false,
  }),
  'response value': format({
    read: values.decodeResponse,
    write: values.encodeResponse,
    repair: () => undefined,
    refusal: 'SERIALIZATION',
    isCanonical: false,
  }),
  'log entry': format({
    read: (bytes) => decodeEntries(bytes, 1),
    write: (entries) => encodeEntries([...entries]),
    repair: repairRecords,
    refusal: 'CORRUPTION',
  }),
  'log change': format({
    read: (bytes) => decodeChange(bytes, damaged),
    write: encodeChange,
    refusal: 'CORRUPTION',
    isCanonical: false,
  }),
};

/** Copies the entries, because the encoder would otherwise reuse the bytes cached for the decoded array. */
function writeMessage(message: Message): Uint8Array {
  const isAppend = message.type === 'append-request';
  return Buffer.concat(encodeMessage(isAppend ? { ...message, entries: [...message.entries] } : message));
}
