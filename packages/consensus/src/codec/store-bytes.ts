/** What a log store keeps besides entries, as bytes in its files and in backups. */
import type { HardState } from '../core/hard-state.ts';
import type { SnapshotMeta } from '../core/message.ts';
import type { StoreIdentity } from '../ports/log-store.ts';
import type { StoredSnapshot } from '../ports/snapshot-store.ts';
import type { AppliedState } from '../ports/state-machine.ts';
import { type ByteReader, type ByteWriter, corruptionErrorIn, type MakeError } from './bytes.ts';
import { beginChecksummed, finishChecksummed, openChecksummed } from './checksummed-bytes.ts';
import { readStoredMembership, writeStoredMembership } from './membership-bytes.ts';

export function writeHardState(writer: ByteWriter, { term, votedFor, promiseMs, lostUpTo }: HardState): void {
  writer.counter(term);
  writer.optional(votedFor, (id) => writer.nodeId(id));
  writer.counter(promiseMs);
  writer.optional(lostUpTo, (mark) => {
    writer.logId(mark);
    writer.boolean(mark.isConfirmed);
  });
}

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

/** What describes a snapshot, as bytes: on the wire before its chunks, on the disk beside them. */

const damaged = corruptionErrorIn('snapshot description');

/** For the disk. The bytes belong to the caller. */
export function encodeStoredSnapshot(snapshot: StoredSnapshot): Uint8Array {
  const writer = beginChecksummed('stored snapshot');
  writeStoredSnapshot(writer, snapshot);
  return finishChecksummed(writer);
}

/** @throws CorruptionError for anything but a whole, undamaged description */
export function decodeStoredSnapshot(bytes: Uint8Array): StoredSnapshot {
  const reader = openChecksummed('stored snapshot', bytes, damaged);
  const snapshot = readStoredSnapshot(reader);
  reader.end();
  return snapshot;
}

export function writeStoredSnapshot(writer: ByteWriter, snapshot: StoredSnapshot): void {
  writeSnapshotMeta(writer, snapshot.meta);
  writer.counter(snapshot.sizeBytes);
  writer.u32(snapshot.checksum);
  writer.string(snapshot.codecId);
}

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

/** An on-disk state machine's position as bytes, stored beside its rows and at the start of its snapshots. */

/** Equal states have equal bytes, on every node. The bytes belong to the caller. */
export function encodeAppliedState({ lastApplied, lastTimeMs, membership }: AppliedState): Uint8Array {
  const writer = beginChecksummed('applied state');
  writer.logId(lastApplied);
  writer.counter(lastTimeMs);
  writeStoredMembership(writer, membership);
  return finishChecksummed(writer);
}

/** Throws what `makeError` makes for anything but a whole, undamaged record. */
export function decodeAppliedState(bytes: Uint8Array, makeError: MakeError): AppliedState {
  const reader = openChecksummed('applied state', bytes, makeError);
  const applied: AppliedState = {
    lastApplied: reader.logId(),
    lastTimeMs: reader.counter(),
    membership: readStoredMembership(reader),
  };
  reader.end();
  return applied;
}
