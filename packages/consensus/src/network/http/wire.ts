/** What both sides of the HTTP network agree on: paths, headers, and how these say who talks to whom. */
import type { IncomingHttpHeaders } from 'node:http';
import { PeerRefusedError, ProtocolError } from '../../base/errors.ts';
import { isNodeId, type NodeId } from '../../core/ids.ts';
import { type Envelope, PROTOCOL_MAX, PROTOCOL_MIN } from '../../ports/network.ts';
import { DEFAULT_HTTP_NETWORK } from './options.ts';
import type { HttpHeaders } from './rejection.ts';

/** What the `upgrade` header names for the binary stream. */
export const STREAM_PROTOCOL = 'zlayer-consensus';

/** What follows the prefix in the path. */
export const ROUTES = { handshake: '/handshake', stream: '/stream' } as const;

/** The status of an upgrade that arrived as a plain request. */
export const NO_STREAM = 501;

/** The id of frames that belong to no request. */
export const NO_REQUEST = 0;

/** Keep-alive finds connections that the network lost without a word. */
export const KEEP_ALIVE_DELAY_MS = 30_000;

export const HEADERS = {
  /** The range of protocol versions, `min-max`. */
  protocol: 'x-zlayer-protocol',
  clusterId: 'x-zlayer-cluster',
  from: 'x-zlayer-from',
  fromInstanceId: 'x-zlayer-from-instance',
  to: 'x-zlayer-to',
  toInstanceId: 'x-zlayer-to-instance',
  /** Where the sender wants to be called back before it gets an answer. */
  callBack: 'x-zlayer-call-back',
  /** The largest frame that the sender of this header takes. */
  maxFrameBytes: 'x-zlayer-max-frame-bytes',
} as const;

/** Longer ids than this are not ours. */
const TEXT_LENGTH_MAX = 512;

const OWN_PROTOCOL = `${PROTOCOL_MIN}-${PROTOCOL_MAX}`;

type Field = keyof typeof HEADERS;

/** Makes a header of each field that has a value. */
export function toHeaders(fields: { readonly [field in Field]?: string | number | null | undefined }): HttpHeaders {
  const headers = Object.entries(HEADERS).flatMap(([field, name]) => {
    // A cast: these are the keys of `HEADERS`.
    const value = fields[field as Field] ?? null;
    return value === null ? [] : [[name, encodeURIComponent(value)]];
  });
  return Object.fromEntries(headers);
}

/** What each node says of itself, in requests and answers. */
export function nodeHeaders({ maxFrameBytes }: { readonly maxFrameBytes: number }): HttpHeaders {
  return toHeaders({ protocol: OWN_PROTOCOL, maxFrameBytes });
}

/** The largest frame that the sender of these headers takes. */
export function maxFrameBytesOf(headers: IncomingHttpHeaders): number {
  const value = headers[HEADERS.maxFrameBytes];
  return typeof value === 'string' && /^\d{1,15}$/.test(value) ? Number(value) : DEFAULT_HTTP_NETWORK.maxFrameBytes;
}

/**
 * The protocol range that the other side speaks.
 * @throws PeerRefusedError when none is named, or none that this release speaks (BUG-13)
 */
export function requireProtocol(headers: IncomingHttpHeaders): Pick<Envelope, 'protocolMin' | 'protocolMax'> {
  const spoken = headers[HEADERS.protocol];
  const [, min, max] = /^(\d{1,9})-(\d{1,9})$/.exec(String(spoken)) ?? [];
  const range = { protocolMin: Number(min), protocolMax: Number(max) };
  // Neither holds for what is no number.
  if (range.protocolMin <= PROTOCOL_MAX && range.protocolMax >= PROTOCOL_MIN) {
    return range;
  }
  const what = spoken === undefined ? 'names no version' : `speaks ${spoken}`;
  const message = `protocol version mismatch: the other side ${what}, supported are ${OWN_PROTOCOL}; update the older one`;
  throw new PeerRefusedError('version', message);
}

/** @throws ProtocolError when the header is missing or holds no node id */
export function nodeIdIn(headers: IncomingHttpHeaders, field: Field): NodeId {
  const value = textIn(headers, field);
  const id = /^\d{1,16}$/.test(value) ? Number(value) : null;
  if (isNodeId(id)) {
    return id;
  }
  throw new ProtocolError(`the header ${HEADERS[field]} holds no node id`);
}

/** @throws ProtocolError when the header is missing or malformed */
export function textIn(headers: IncomingHttpHeaders, field: Field): string {
  const value = headers[HEADERS[field]];
  try {
    if (typeof value === 'string' && value.length <= TEXT_LENGTH_MAX) {
      return decodeURIComponent(value);
    }
  } catch {
    // It holds half an escape.
  }
  throw new ProtocolError(`the header ${HEADERS[field]} is ${value === undefined ? 'missing' : 'malformed'}`);
}
