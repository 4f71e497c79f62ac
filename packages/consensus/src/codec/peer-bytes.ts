/**
 * Everything but messages that nodes exchange, as bytes: who talks to whom, what precedes a snapshot, requests on behalf
 * of clients and their answers. All of it is sealed (`sealed-bytes.ts`); all decoders throw a `ProtocolError` for
 * anything but whole, undamaged bytes.
 */

import { COUNTER_MAX, type LogId, type NodeId } from '../core/ids.ts';
import {
  type BootstrapInfo,
  type Envelope,
  type HandshakeResponse,
  type LocalIdentity,
  type PeerRequest,
  type PeerResponse,
  PLACED_MAX,
  type RemoteFailure,
  type SnapshotHeader,
  type StateChecksum,
} from '../ports/network.ts';
import { type ByteReader, type ByteWriter, protocolErrorIn } from './bytes.ts';
import { beginChecksummed, type ChecksummedKind, finishChecksummed, openChecksummed } from './checksummed-bytes.ts';
import { readJson, writeJson } from './membership-bytes.ts';
import { decodeMessage, encodeMessage } from './message-bytes.ts';
import { readSnapshotMeta, readStoredSnapshot, writeSnapshotMeta, writeStoredSnapshot } from './store-bytes.ts';

/** Numbers are never reused. */
const REQUEST_TYPES = {
  propose: 1,
  'read-index': 2,
  'compare-state': 3,
  'want-state': 4,
  'disk-room': 5,
  snapshot: 6,
  call: 7,
  drain: 8,
  place: 9,
  drained: 10,
} as const;
const RESPONSE_TYPES = {
  proposed: 1,
  'read-index': 2,
  failed: 3,
  'state-compared': 4,
  noted: 5,
  'snapshot-arrived': 6,
  'snapshot-settled': 7,
  answered: 8,
  drain: 9,
  placed: 10,
} as const;

/** Its format never changes: a peer of another protocol version must be able to read it, to say what does not fit. */
export function encodeEnvelope(envelope: Envelope): Uint8Array {
  const writer = beginChecksummed('envelope');
  writer.u16(envelope.protocolMin);
  writer.u16(envelope.protocolMax);
  writer.optional(envelope.clusterId, (id) => writer.string(id));
  writer.nodeId(envelope.from);
  writer.string(envelope.fromInstanceId);
  writer.nodeId(envelope.to);
  writer.string(envelope.toInstanceId);
  return finishChecksummed(writer);
}

export function decodeEnvelope(bytes: Uint8Array): Envelope {
  return decodeWhole('envelope', bytes, (reader) => ({
    protocolMin: reader.u16(),
    protocolMax: reader.u16(),
    clusterId: reader.optional(() => reader.string()),
    from: reader.nodeId(),
    fromInstanceId: reader.string(),
    to: reader.nodeId(),
    toInstanceId: reader.string(),
  }));
}

export function encodeLocalIdentity(identity: LocalIdentity): Uint8Array {
  const writer = beginChecksummed('local identity');
  writer.nodeId(identity.nodeId);
  writer.string(identity.instanceId);
  writer.optional(identity.clusterId, (id) => writer.string(id));
  writer.string(identity.clusterName);
  writer.string(identity.startId);
  return finishChecksummed(writer);
}

export function decodeLocalIdentity(bytes: Uint8Array): LocalIdentity {
  return decodeWhole('local identity', bytes, (reader) => ({
    nodeId: reader.nodeId(),
    instanceId: reader.string(),
    clusterId: reader.optional(() => reader.string()),
    clusterName: reader.string(),
    startId: reader.string(),
  }));
}

export function encodeSnapshotHeader(header: SnapshotHeader): Uint8Array {
  const writer = beginChecksummed('snapshot header', 512);
  writeSnapshotHeader(writer, header);
  return finishChecksummed(writer);
}

export function decodeSnapshotHeader(bytes: Uint8Array): SnapshotHeader {
  return decodeWhole('snapshot header', bytes, readSnapshotHeader);
}

function writeSnapshotHeader(writer: ByteWriter, { purpose, offer, snapshot }: SnapshotHeader): void {
  writer.boolean(purpose === 'repair');
  writer.counter(offer.term);
  writer.counter(offer.epoch);
  writeSnapshotMeta(writer, offer.meta);
  writeStoredSnapshot(writer, snapshot);
}

function readSnapshotHeader(reader: ByteReader): SnapshotHeader {
  return {
    purpose: reader.boolean() ? 'repair' : 'install',
    offer: { term: reader.counter(), epoch: reader.counter(), meta: readSnapshotMeta(reader) },
    snapshot: readStoredSnapshot(reader),
  };
}

/** The chunks of the request, in order; payloads and pieces are not copied. */
export function encodePeerRequest(request: PeerRequest): Uint8Array[] {
  const writer = beginChecksummed('peer request', 64);
  writer.u8(REQUEST_TYPES[request.type]);
  writer.duration(request.timeoutMs);
  if (request.type === 'propose') {
    return sealBefore(writer, request.payload);
  }
  if (request.type === 'place') {
    writer.u16(request.payloads.length);
    for (const { byteLength } of request.payloads) {
      writer.u32(byteLength);
    }
    // Most are small, and one chunk is cheaper to send than many.
    const together = Buffer.concat(request.payloads);
    return [finishChecksummed(writer, [together]), together];
  }
  if (request.type === 'snapshot') {
    writeSnapshotHeader(writer, request.piece.header);
    writer.counter(request.piece.offsetBytes);
    return sealBefore(writer, request.piece.bytes);
  }
  if (request.type === 'call') {
    writeJson(writer, request.call);
    return sealBefore(writer, request.payload);
  }
  if (request.type === 'disk-room') {
    writer.boolean(request.hasRoom);
  } else if ('checksum' in request) {
    writeStateChecksum(writer, request.checksum);
  }
  return [finishChecksummed(writer)];
}

/** Payloads and pieces are views of `bytes`. */
export function decodePeerRequest(bytes: Uint8Array): PeerRequest {
  return decodeWhole('peer request', bytes, (reader) => {
    const type = reader.u8();
    const timeoutMs = reader.duration();
    switch (type) {
      case REQUEST_TYPES.propose:
        return { type: 'propose', payload: reader.bytes(), timeoutMs };
      case REQUEST_TYPES.place: {
        const count = reader.u16();
        if (count > PLACED_MAX) {
          throw reader.problem(`of ${count} requests`);
        }
        const sizes = Array.from({ length: count }, () => reader.u32());
        return { type: 'place', payloads: sizes.map((bytesOfOne) => reader.raw(bytesOfOne)), timeoutMs };
      }
      case REQUEST_TYPES['read-index']:
        return { type: 'read-index', timeoutMs };
      case REQUEST_TYPES['compare-state']:
        return { type: 'compare-state', checksum: readStateChecksum(reader), timeoutMs };
      case REQUEST_TYPES['want-state']:
        return { type: 'want-state', checksum: readStateChecksum(reader), timeoutMs };
      case REQUEST_TYPES['disk-room']:
        return { type: 'disk-room', hasRoom: reader.boolean(), timeoutMs };
      case REQUEST_TYPES.drain:
        return { type: 'drain', timeoutMs };
      case REQUEST_TYPES.drained:
        return { type: 'drained', timeoutMs };
      case REQUEST_TYPES.snapshot: {
        const header = readSnapshotHeader(reader);
        return { type: 'snapshot', piece: { header, offsetBytes: reader.counter(), bytes: reader.bytes() }, timeoutMs };
      }
      case REQUEST_TYPES.call:
        return { type: 'call', call: readJson(reader), payload: reader.bytes(), timeoutMs };
      default:
        throw reader.problem(`of unknown type ${type}`);
    }
  });
}

/** The chunks of the answer, in order; the application's response is not copied. */
export function encodePeerResponse(response: PeerResponse): Uint8Array[] {
  const writer = beginChecksummed('peer response', 64);
  writer.u8(RESPONSE_TYPES[response.type]);
  switch (response.type) {
    case 'proposed':
      writer.logId(response.logId);
      return sealBefore(writer, response.response);
    case 'placed':
      writer.u16(response.places.length);
      for (const place of response.places) {
        writePlace(writer, place);
      }
      return [finishChecksummed(writer)];
    case 'read-index':
      writer.logId(response.readLogId);
      return [finishChecksummed(writer)];
    case 'state-compared':
      writer.optional(response.majority, (checksum) => writeStateChecksum(writer, checksum));
      return [finishChecksummed(writer)];
    case 'noted':
      return [finishChecksummed(writer)];
    case 'drain':
      writer.boolean(response.isSafe);
      return [finishChecksummed(writer)];
    case 'snapshot-arrived':
      writer.counter(response.offsetBytes);
      return [finishChecksummed(writer)];
    case 'snapshot-settled':
      return sealBefore(writer, Buffer.concat(encodeMessage(response.message)));
    case 'answered':
      writer.optional(response.leader, (address) => writer.string(address));
      writer.logId(response.logId);
      return sealBefore(writer, response.payload);
    case 'failed':
      writeRemoteFailure(writer, response.error);
      return [finishChecksummed(writer)];
  }
}

/** The application's response is a view of `bytes`. */
export function decodePeerResponse(bytes: Uint8Array): PeerResponse {
  return decodeWhole('peer response', bytes, (reader) => {
    const type = reader.u8();
    switch (type) {
      case RESPONSE_TYPES.proposed:
        return { type: 'proposed', logId: reader.logId(), response: reader.bytes() };
      case RESPONSE_TYPES.placed:
        return { type: 'placed', places: Array.from({ length: reader.u16() }, () => readPlace(reader)) };
      case RESPONSE_TYPES['read-index']:
        return { type: 'read-index', readLogId: reader.logId() };
      case RESPONSE_TYPES['state-compared']:
        return { type: 'state-compared', majority: reader.optional(() => readStateChecksum(reader)) };
      case RESPONSE_TYPES.noted:
        return { type: 'noted' };
      case RESPONSE_TYPES.drain:
        return { type: 'drain', isSafe: reader.boolean() };
      case RESPONSE_TYPES['snapshot-arrived']:
        return { type: 'snapshot-arrived', offsetBytes: reader.counter() };
      case RESPONSE_TYPES['snapshot-settled']:
        return { type: 'snapshot-settled', message: decodeMessage(reader.bytes()) };
      case RESPONSE_TYPES.answered: {
        const leader = reader.optional(() => reader.string());
        return { type: 'answered', leader, logId: reader.logId(), payload: reader.bytes() };
      }
      case RESPONSE_TYPES.failed:
        return { type: 'failed', error: readRemoteFailure(reader) };
      default:
        throw reader.problem(`of unknown type ${type}`);
    }
  });
}

function writePlace(writer: ByteWriter, place: LogId | RemoteFailure): void {
  const isPlaced = 'index' in place;
  writer.boolean(isPlaced);
  if (isPlaced) {
    writer.logId(place);
  } else {
    writeRemoteFailure(writer, place);
  }
}

function readPlace(reader: ByteReader): LogId | RemoteFailure {
  return reader.boolean() ? reader.logId() : readRemoteFailure(reader);
}

function writeStateChecksum(writer: ByteWriter, { at, method, value }: StateChecksum): void {
  writer.logId(at);
  writer.string(method);
  writer.string(value);
}

function readStateChecksum(reader: ByteReader): StateChecksum {
  return { at: reader.logId(), method: reader.string(), value: reader.string() };
}

export function encodeRemoteFailure(failure: RemoteFailure): Uint8Array {
  const writer = beginChecksummed('remote failure');
  writeRemoteFailure(writer, failure);
  return finishChecksummed(writer);
}

export function decodeRemoteFailure(bytes: Uint8Array): RemoteFailure {
  return decodeWhole('remote failure', bytes, readRemoteFailure);
}

function writeRemoteFailure(writer: ByteWriter, failure: RemoteFailure): void {
  writer.string(failure.code);
  writer.string(failure.message);
  writer.optional(failure.leaderId, (id) => writer.nodeId(id));
  writer.optional(failure.leaderAddr, (addr) => writer.string(addr));
  writer.boolean(failure.details !== undefined);
  if (failure.details !== undefined) {
    writeJson(writer, failure.details);
  }
}

function readRemoteFailure(reader: ByteReader): RemoteFailure {
  const failure: RemoteFailure = {
    code: reader.string(),
    message: reader.string(),
    leaderId: reader.optional(() => reader.nodeId()),
    leaderAddr: reader.optional(() => reader.string()),
  };
  return reader.boolean() ? { ...failure, details: readJson(reader) } : failure;
}

function sealBefore(writer: ByteWriter, tail: Uint8Array): Uint8Array[] {
  writer.u32(tail.byteLength);
  return [finishChecksummed(writer, [tail]), tail];
}

function decodeWhole<T>(kind: ChecksummedKind, bytes: Uint8Array, read: (reader: ByteReader) => T): T {
  const reader = openChecksummed(kind, bytes, protocolErrorIn(kind), COUNTER_MAX);
  const value = read(reader);
  reader.end();
  return value;
}

/** What a node tells whoever asks at its address, as sealed bytes. */

/** The length of a text. */
const TEXT_BYTES_MIN = 4;

/** An id and a text. */
const MEMBER_BYTES_MIN = 8 + TEXT_BYTES_MIN;

export function encodeHandshakeResponse(introduction: HandshakeResponse): Uint8Array {
  const { nodeId, instanceId, clusterId, clusterName, startId, members, addresses, founding } = introduction;
  const writer = beginChecksummed('introduction');
  writer.nodeId(nodeId);
  writer.string(instanceId);
  writer.optional(clusterId, (id) => writer.string(id));
  writer.string(clusterName);
  writer.string(startId);
  writer.u32(members.size);
  for (const [id, store] of members) {
    writer.nodeId(id);
    writer.string(store);
  }
  writeTexts(writer, addresses);
  writer.optional(founding, (value) => writeFounding(writer, value));
  writer.u32(introduction.versions.min);
  writer.u32(introduction.versions.max);
  return finishChecksummed(writer);
}

/** @throws ProtocolError for anything but whole, undamaged bytes */
export function decodeHandshakeResponse(bytes: Uint8Array): HandshakeResponse {
  const reader = openChecksummed('introduction', bytes, protocolErrorIn('introduction'));
  const introduction = {
    nodeId: reader.nodeId(),
    instanceId: reader.string(),
    clusterId: reader.optional(() => reader.string()),
    clusterName: reader.string(),
    startId: reader.string(),
    members: readMembers(reader),
    addresses: readTexts(reader),
    founding: reader.optional(() => readFounding(reader)),
    versions: { min: reader.u32(), max: reader.u32() },
  };
  reader.end();
  return introduction;
}

function readMembers(reader: ByteReader): ReadonlyMap<NodeId, string> {
  const members = new Map<NodeId, string>();
  const count = reader.count(MEMBER_BYTES_MIN);
  for (let i = 0; i < count; i += 1) {
    const id = reader.nodeId();
    if (members.has(id)) {
      throw reader.problem(`node ${id} twice`);
    }
    members.set(id, reader.string());
  }
  return members;
}

function writeFounding(writer: ByteWriter, { peers, unreached, metadata }: BootstrapInfo): void {
  writeTexts(writer, peers);
  writeTexts(writer, unreached);
  writeJson(writer, metadata);
}

function readFounding(reader: ByteReader): BootstrapInfo {
  return { peers: readTexts(reader), unreached: readTexts(reader), metadata: readJson(reader) };
}

function writeTexts(writer: ByteWriter, texts: readonly string[]): void {
  writer.u32(texts.length);
  for (const text of texts) {
    writer.string(text);
  }
}

function readTexts(reader: ByteReader): readonly string[] {
  return Array.from({ length: reader.count(TEXT_BYTES_MIN) }, () => reader.string());
}
