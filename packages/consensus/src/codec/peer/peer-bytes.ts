/**
 * The wire formats other than Raft messages: envelopes, handshakes, snapshot headers and remote calls. Each is
 * checksummed (`checksummed-bytes.ts`). Every decoder throws a `ProtocolError` for incomplete or corrupt input.
 */

import type {
  BootstrapInfo,
  Envelope,
  HandshakeResponse,
  LocalIdentity,
  PeerRequest,
  PeerResponse,
  RemoteFailure,
} from '../../base/ports/network.ts';
import type { SnapshotHeader } from '../../base/ports/snapshot-store.ts';
import { COUNTER_MAX, type NodeId } from '../../core/ids.ts';
import { type ByteReader, type ByteWriter, protocolErrorIn } from '../bytes.ts';
import { beginChecksummed, type ChecksummedKind, finishChecksummed, openChecksummed } from '../checksummed-bytes.ts';
import { readJson, writeJson } from '../membership-bytes.ts';
import { readSnapshotMeta, readStoredSnapshot, writeSnapshotMeta, writeStoredSnapshot } from '../store-bytes.ts';

/**
 * Encodes an envelope. This format never changes: a peer with another protocol version must be able to read it to
 * report the mismatch.
 */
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
  return decodeChecksummed('envelope', bytes, (reader) => ({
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
  return decodeChecksummed('local identity', bytes, (reader) => ({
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
  return decodeChecksummed('snapshot header', bytes, readSnapshotHeader);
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

/** Returns the chunks of an encoded request. The body is not copied. */
export function encodePeerRequest({ method, body, timeoutMs, isUrgent }: PeerRequest): Uint8Array[] {
  const writer = beginChecksummed('peer request', 64);
  writer.string(method);
  writer.duration(timeoutMs);
  writer.boolean(isUrgent);
  return finishWithBody(writer, body);
}

/** Decodes a request. The body is a view of `bytes`. */
export function decodePeerRequest(bytes: Uint8Array): PeerRequest {
  return decodeChecksummed('peer request', bytes, (reader) => ({
    method: reader.string(),
    timeoutMs: reader.duration(),
    isUrgent: reader.boolean(),
    body: reader.bytes(),
  }));
}

/** Returns the chunks of an encoded response. The body is not copied. */
export function encodePeerResponse(response: PeerResponse): Uint8Array[] {
  const writer = beginChecksummed('peer response', 64);
  writer.boolean(response.type === 'ok');
  if (response.type === 'ok') {
    return finishWithBody(writer, response.body);
  }
  writeRemoteFailure(writer, response.error);
  return [finishChecksummed(writer)];
}

/** Decodes a response. The body is a view of `bytes`. */
export function decodePeerResponse(bytes: Uint8Array): PeerResponse {
  return decodeChecksummed('peer response', bytes, (reader) => {
    const isOk = reader.boolean();
    return isOk ? { type: 'ok', body: reader.bytes() } : { type: 'failed', error: readRemoteFailure(reader) };
  });
}

export function encodeRemoteFailure(failure: RemoteFailure): Uint8Array {
  const writer = beginChecksummed('remote failure');
  writeRemoteFailure(writer, failure);
  return finishChecksummed(writer);
}

export function decodeRemoteFailure(bytes: Uint8Array): RemoteFailure {
  return decodeChecksummed('remote failure', bytes, readRemoteFailure);
}

function writeRemoteFailure(writer: ByteWriter, failure: RemoteFailure): void {
  writer.string(failure.code);
  writer.string(failure.message);
  writeJson(writer, failure.details);
}

function readRemoteFailure(reader: ByteReader): RemoteFailure {
  return { code: reader.string(), message: reader.string(), details: readJson(reader) };
}

function finishWithBody(writer: ByteWriter, body: Uint8Array): Uint8Array[] {
  writer.u32(body.byteLength);
  return [finishChecksummed(writer, [body]), body];
}

function decodeChecksummed<T>(kind: ChecksummedKind, bytes: Uint8Array, read: (reader: ByteReader) => T): T {
  const reader = openChecksummed(kind, bytes, protocolErrorIn(kind), COUNTER_MAX);
  const value = read(reader);
  reader.end();
  return value;
}

/** The size of an empty string. */
const STRING_BYTES_MIN = 4;

/** The size of the smallest encoded member: a node ID and an empty string. */
const MEMBER_BYTES_MIN = 8 + STRING_BYTES_MIN;

export function encodeHandshakeResponse(response: HandshakeResponse): Uint8Array {
  const { nodeId, instanceId, clusterId, clusterName, startId, members, addresses, bootstrapInfo } = response;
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
  writeStrings(writer, addresses);
  writer.optional(bootstrapInfo, (value) => writeBootstrapInfo(writer, value));
  writer.u32(response.versions.min);
  writer.u32(response.versions.max);
  return finishChecksummed(writer);
}

export function decodeHandshakeResponse(bytes: Uint8Array): HandshakeResponse {
  const reader = openChecksummed('introduction', bytes, protocolErrorIn('introduction'));
  const response = {
    nodeId: reader.nodeId(),
    instanceId: reader.string(),
    clusterId: reader.optional(() => reader.string()),
    clusterName: reader.string(),
    startId: reader.string(),
    members: readMembers(reader),
    addresses: readStrings(reader),
    bootstrapInfo: reader.optional(() => readBootstrapInfo(reader)),
    versions: { min: reader.u32(), max: reader.u32() },
  };
  reader.end();
  return response;
}

function readMembers(reader: ByteReader): ReadonlyMap<NodeId, string> {
  const members = new Map<NodeId, string>();
  const count = reader.count(MEMBER_BYTES_MIN);
  for (let i = 0; i < count; i += 1) {
    const id = reader.nodeId();
    if (members.has(id)) {
      throw reader.problem(`node ${id} is listed twice`);
    }
    members.set(id, reader.string());
  }
  return members;
}

function writeBootstrapInfo(writer: ByteWriter, { peers, unreached, metadata }: BootstrapInfo): void {
  writeStrings(writer, peers);
  writeStrings(writer, unreached);
  writeJson(writer, metadata);
}

function readBootstrapInfo(reader: ByteReader): BootstrapInfo {
  return { peers: readStrings(reader), unreached: readStrings(reader), metadata: readJson(reader) };
}

function writeStrings(writer: ByteWriter, strings: readonly string[]): void {
  writer.u32(strings.length);
  for (const string of strings) {
    writer.string(string);
  }
}

function readStrings(reader: ByteReader): readonly string[] {
  return Array.from({ length: reader.count(STRING_BYTES_MIN) }, () => reader.string());
}
