/** Every checksummed format with its encoder, decoder and value generator, for the tests that apply to all formats. */

import type { fc } from '../../../../test/support/fast-check.ts';
import { CorruptionError, ProtocolError } from '../../src/base/errors.ts';
import { decodeMessage, encodeMessage } from '../../src/codec/peer/message-bytes.ts';
import {
  decodeEnvelope,
  decodeHandshakeResponse,
  decodeLocalIdentity,
  decodePeerRequest,
  decodePeerResponse,
  decodeRemoteFailure,
  decodeSnapshotHeader,
  encodeEnvelope,
  encodeHandshakeResponse,
  encodeLocalIdentity,
  encodePeerRequest,
  encodePeerResponse,
  encodeRemoteFailure,
  encodeSnapshotHeader,
} from '../../src/codec/peer/peer-bytes.ts';
import { decodeStoredSnapshot, encodeStoredSnapshot } from '../../src/codec/store-bytes.ts';
import {
  envelopes,
  introductions,
  localIdentities,
  messages,
  peerRequests,
  peerResponses,
  remoteFailures,
  snapshotHeaders,
  storedSnapshots,
} from './arbitraries.ts';
import { join, type Rejection } from './corruption.ts';

export interface Format extends Rejection {
  readonly name: string;
  readonly values: fc.Arbitrary<unknown>;
  readonly encode: (value: unknown) => Uint8Array;
}

interface TypedFormat<T> {
  readonly name: string;
  readonly values: fc.Arbitrary<T>;
  readonly encode: (value: T) => Uint8Array;
  readonly decode: (bytes: Uint8Array) => T;
  readonly error?: Rejection['error'];
}

/** Erases the type so that different formats fit in one table. Each format only receives its own values. */
function format<T>({ name, values, encode, decode, error = ProtocolError }: TypedFormat<T>): Format {
  return { name, values, decode, error, encode: encode as (value: unknown) => Uint8Array };
}

export const formats: readonly Format[] = [
  format({ name: 'message', values: messages, encode: (m) => join(encodeMessage(m)), decode: decodeMessage }),
  format({ name: 'envelope', values: envelopes, encode: encodeEnvelope, decode: decodeEnvelope }),
  format({
    name: 'local identity',
    values: localIdentities,
    encode: encodeLocalIdentity,
    decode: decodeLocalIdentity,
  }),
  format({
    name: 'introduction',
    values: introductions,
    encode: encodeHandshakeResponse,
    decode: decodeHandshakeResponse,
  }),
  format({
    name: 'snapshot header',
    values: snapshotHeaders,
    encode: encodeSnapshotHeader,
    decode: decodeSnapshotHeader,
  }),
  format({
    name: 'peer request',
    values: peerRequests,
    encode: (request) => join(encodePeerRequest(request)),
    decode: decodePeerRequest,
  }),
  format({
    name: 'peer response',
    values: peerResponses,
    encode: (response) => join(encodePeerResponse(response)),
    decode: decodePeerResponse,
  }),
  format({
    name: 'remote failure',
    values: remoteFailures,
    encode: encodeRemoteFailure,
    decode: decodeRemoteFailure,
  }),
  format({
    name: 'stored snapshot',
    values: storedSnapshots,
    encode: encodeStoredSnapshot,
    decode: decodeStoredSnapshot,
    error: CorruptionError,
  }),
];
