/** The encoding of stored metadata: the hard state, the store identity and snapshot metadata. */

import type { StoreIdentity } from '../base/ports/log-store.ts';
import type { StoredSnapshot } from '../base/ports/snapshot-store.ts';
import type { HardState } from '../core/hard-state.ts';
import type { SnapshotMeta } from '../core/message.ts';
import { type ByteReader, type ByteWriter, corruptionErrorIn } from './bytes.ts';
import { beginChecksummed, finishChecksummed, openChecksummed } from './checksummed-bytes.ts';
import { readStoredMembership, writeStoredMembership } from './membership-bytes.ts';

/** Writes a hard state, without a header or a checksum. */
export function writeHardState(writer: ByteWriter, { term, votedFor, promiseMs, lostUpTo }: HardState): void {
  writer.counter(term);
  writer.optional(votedFor, (id) => writer.nodeId(id));
  writer.counter(promiseMs);
  writer.optional(lostUpTo, (mark) => {
    writer.logId(mark);
    writer.boolean(mark.isConfirmed);
  });
}

/** Reads what `writeHardState` wrote. */
export function readHardState(reader: ByteReader): HardState {
  const term = reader.counter();
  const votedFor = reader.optional(() => reader.nodeId());
  return {
    term,
    votedFor,
    promiseMs: reader.counter(),
    lostUpTo: reader.optional(() => ({ ...reader.logId(), isConfirmed: reader.boolean() })),
  };
}

export function writeStoreIdentity(writer: ByteWriter, identity: StoreIdentity): void {
  writer.nodeId(identity.nodeId);
  writer.string(identity.instanceId);
  writer.optional(identity.clusterId, (id) => writer.string(id));
  writer.string(identity.clusterName);
}

export function readStoreIdentity(reader: ByteReader): StoreIdentity {
  return {
    nodeId: reader.nodeId(),
    instanceId: reader.string(),
    clusterId: reader.optional(() => reader.string()),
    clusterName: reader.string(),
  };
}

const corruption = corruptionErrorIn('snapshot metadata');

/** Encodes a snapshot's metadata for storage. The caller owns the result. */
export function encodeStoredSnapshot(snapshot: StoredSnapshot): Uint8Array {
  const writer = beginChecksummed('stored snapshot');
  writeStoredSnapshot(writer, snapshot);
  return finishChecksummed(writer);
}

/** @throws CorruptionError if the metadata is truncated or corrupt */
export function decodeStoredSnapshot(bytes: Uint8Array): StoredSnapshot {
  const reader = openChecksummed('stored snapshot', bytes, corruption);
  const snapshot = readStoredSnapshot(reader);
  reader.end();
  return snapshot;
}

/** Writes a snapshot's metadata, without a header or a checksum. */
export function writeStoredSnapshot(writer: ByteWriter, snapshot: StoredSnapshot): void {
  writeSnapshotMeta(writer, snapshot.meta);
  writer.counter(snapshot.sizeBytes);
  writer.u32(snapshot.checksum);
  writer.string(snapshot.codecId);
}

/** Reads what `writeStoredSnapshot` wrote. */
export function readStoredSnapshot(reader: ByteReader): StoredSnapshot {
  return {
    meta: readSnapshotMeta(reader),
    sizeBytes: reader.counter(),
    checksum: reader.u32(),
    codecId: reader.string(),
  };
}

export function writeSnapshotMeta(writer: ByteWriter, meta: SnapshotMeta): void {
  writer.string(meta.id);
  writer.logId(meta.lastLogId);
  writer.counter(meta.lastTimeMs);
  writeStoredMembership(writer, meta.membership);
}

export function readSnapshotMeta(reader: ByteReader): SnapshotMeta {
  return {
    id: reader.string(),
    lastLogId: reader.logId(),
    lastTimeMs: reader.counter(),
    membership: readStoredMembership(reader),
  };
}
