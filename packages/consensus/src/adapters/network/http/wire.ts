/** The HTTP paths and headers that the client and the service share. */
import type { IncomingHttpHeaders } from 'node:http';
import { PeerRefusedError, ProtocolError } from '../../../base/errors.ts';
import { type Envelope, PROTOCOL_MAX, PROTOCOL_MIN } from '../../../base/ports/network.ts';
import { isNodeId, type NodeId } from '../../../core/ids.ts';
import type { HttpHeaders } from './rejection.ts';

/** The value of the `upgrade` header for the binary stream. */
export const STREAM_PROTOCOL = 'zlayer-consensus';

/** The paths of the endpoints, after the prefix. */
export const ROUTES = { handshake: '/handshake', stream: '/stream' } as const;

/** The status for an upgrade that arrived as a plain request. */
export const NO_STREAM = 501;

/** The ID of frames that do not belong to a request. */
export const NO_REQUEST = 0;

/**
 * The idle time before TCP keep-alive probes start. TCP keep-alive detects connections that the network dropped
 * silently.
 */
export const KEEP_ALIVE_DELAY_MS = 30_000;

export const HEADERS = {
  /** The range of protocol versions, `min-max`. */
  protocol: 'x-zlayer-protocol',
  clusterId: 'x-zlayer-cluster',
  from: 'x-zlayer-from',
  fromInstanceId: 'x-zlayer-from-instance',
  to: 'x-zlayer-to',
  toInstanceId: 'x-zlayer-to-instance',
  /** The address at which the sender must be reachable before it gets a response. */
  callBack: 'x-zlayer-call-back',
} as const;

/** The maximum length of a header value that contains an ID or an address. */
const VALUE_LENGTH_MAX = 512;

const OWN_PROTOCOL = `${PROTOCOL_MIN}-${PROTOCOL_MAX}`;

type Field = keyof typeof HEADERS;

/** Creates a header for each field that has a value. */
export function toHeaders(fields: { readonly [field in Field]?: string | number | null | undefined }): HttpHeaders {
  const headers = Object.entries(HEADERS).flatMap(([field, name]) => {
    // Safe: these are the keys of `HEADERS`.
    const value = fields[field as Field] ?? null;
    return value === null ? [] : [[name, encodeURIComponent(value)]];
  });
  return Object.fromEntries(headers);
}

/** The headers that a node includes in every request and response. */
export const NODE_HEADERS: HttpHeaders = toHeaders({ protocol: OWN_PROTOCOL });

/**
 * Returns the range of protocol versions that the other side supports.
 * @throws PeerRefusedError if the range is missing, or does not overlap with that of this release
 */
export function requireProtocol(headers: IncomingHttpHeaders): Pick<Envelope, 'protocolMin' | 'protocolMax'> {
  const header = headers[HEADERS.protocol];
  const [, min, max] = /^(\d{1,9})-(\d{1,9})$/.exec(String(header)) ?? [];
  const range = { protocolMin: Number(min), protocolMax: Number(max) };
  // Both comparisons are false for NaN, which a malformed header produces.
  if (range.protocolMin <= PROTOCOL_MAX && range.protocolMax >= PROTOCOL_MIN) {
    return range;
  }
  const what = header === undefined ? 'sent no version' : `supports ${header}`;
  const message = `protocol version mismatch: the other side ${what}, this side supports ${OWN_PROTOCOL}; upgrade the older one, one minor version at a time`;
  throw new PeerRefusedError('version', message);
}

/** @throws ProtocolError if the header is missing or is not a node ID */
export function nodeIdIn(headers: IncomingHttpHeaders, field: Field): NodeId {
  const value = stringIn(headers, field);
  const id = /^\d{1,16}$/.test(value) ? Number(value) : null;
  if (isNodeId(id)) {
    return id;
  }
  throw new ProtocolError(`the header ${HEADERS[field]} is not a node ID`);
}

/** @throws ProtocolError if the header is missing or malformed */
export function stringIn(headers: IncomingHttpHeaders, field: Field): string {
  const value = headers[HEADERS[field]];
  try {
    if (typeof value === 'string' && value.length <= VALUE_LENGTH_MAX) {
      return decodeURIComponent(value);
    }
  } catch {
    // The value has an invalid percent escape, which is reported below.
  }
  throw new ProtocolError(`the header ${HEADERS[field]} is ${value === undefined ? 'missing' : 'malformed'}`);
}

/** A request that measures the delay of a stream, and does not reach the node. */
export const PING_METHOD = 'stream-ping';
