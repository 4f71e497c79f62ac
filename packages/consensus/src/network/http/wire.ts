/** What both sides of the HTTP network agree on: paths, headers, and how these say who talks to whom. */
import type { IncomingHttpHeaders } from 'node:http';
import type { NodeId } from '../../core/ids.ts';
import { isNodeId } from '../../core/ids.ts';
import { PeerRefusedError, ProtocolError } from '../../errors.ts';
import type { Envelope, Peer } from '../../ports/network.ts';
import { PROTOCOL_MAX, PROTOCOL_MIN } from '../../ports/network.ts';
import { DEFAULT_HTTP_NETWORK } from './options.ts';
import type { HttpHeaders } from './refusal.ts';

/** Sent in the `upgrade` header for the binary stream. */
export const STREAM_PROTOCOL = 'zlayer-consensus';

/** What follows the prefix in the path. */
export const ROUTES = { handshake: '/handshake', stream: '/stream' } as const;

/** The status of an upgrade that arrived as a plain request. */
export const NO_STREAM = 501;

/** The id of frames that belong to no request. */
export const NO_REQUEST = 0;

/** Finds connections that the network lost without a word. */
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

/** What each node says of itself, in requests and answers. */
export function nodeHeaders({ maxFrameBytes }: { readonly maxFrameBytes: number }): HttpHeaders {
  return { [HEADERS.protocol]: OWN_PROTOCOL, [HEADERS.maxFrameBytes]: String(maxFrameBytes) };
}

/** The largest frame that the sender of these headers takes. */
export function maxFrameBytesOf(headers: IncomingHttpHeaders): number {
  const value = headers[HEADERS.maxFrameBytes];
  return typeof value === 'string' && /^\d{1,15}$/.test(value) ? Number(value) : DEFAULT_HTTP_NETWORK.maxFrameBytes;
}

export function envelopeToHeaders({ clusterId, from, fromInstanceId, to, toInstanceId }: Envelope): HttpHeaders {
  return {
    [HEADERS.from]: String(from),
    [HEADERS.fromInstanceId]: encodeURIComponent(fromInstanceId),
    [HEADERS.to]: String(to),
    [HEADERS.toInstanceId]: encodeURIComponent(toInstanceId),
    ...(clusterId !== null && { [HEADERS.clusterId]: encodeURIComponent(clusterId) }),
  };
}

/** Of a greeting that names nobody: who asks for a call back. */
export function callerToHeaders({ nodeId, instanceId, addr }: Peer): HttpHeaders {
  return {
    [HEADERS.from]: String(nodeId),
    [HEADERS.fromInstanceId]: encodeURIComponent(instanceId),
    [HEADERS.callBack]: encodeURIComponent(addr),
  };
}

/**
 * `null` when nobody asks for a call back.
 * @throws ProtocolError
 */
export function callerFromHeaders(headers: IncomingHttpHeaders): Peer | null {
  const addr = text(headers, HEADERS.callBack);
  if (addr === null) {
    return null;
  }
  return { nodeId: nodeId(headers, HEADERS.from), instanceId: required(headers, HEADERS.fromInstanceId), addr };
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

/** @throws PeerRefusedError for the version, ProtocolError for anything else that is missing or malformed */
export function envelopeFromHeaders(headers: IncomingHttpHeaders): Envelope {
  return {
    ...requireProtocol(headers),
    clusterId: text(headers, HEADERS.clusterId),
    from: nodeId(headers, HEADERS.from),
    fromInstanceId: required(headers, HEADERS.fromInstanceId),
    to: nodeId(headers, HEADERS.to),
    toInstanceId: required(headers, HEADERS.toInstanceId),
  };
}

function nodeId(headers: IncomingHttpHeaders, name: string): NodeId {
  const value = required(headers, name);
  const id = /^\d{1,16}$/.test(value) ? Number(value) : null;
  if (isNodeId(id)) {
    return id;
  }
  throw new ProtocolError(`the header ${name} holds no node id`);
}

function required(headers: IncomingHttpHeaders, name: string): string {
  const value = text(headers, name);
  if (value !== null) {
    return value;
  }
  throw new ProtocolError(`the header ${name} is missing`);
}

function text(headers: IncomingHttpHeaders, name: string): string | null {
  const value = headers[name];
  if (value === undefined) {
    return null;
  }
  try {
    if (typeof value === 'string' && value.length <= TEXT_LENGTH_MAX) {
      return decodeURIComponent(value);
    }
  } catch {
    // Half an escape.
  }
  throw new ProtocolError(`the header ${name} is malformed`);
}
