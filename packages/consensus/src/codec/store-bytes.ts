/** What a log store keeps besides entries, as bytes in its files and in backups. */
import type { HardState } from '../core/hard-state.ts';
import type { StoreIdentity } from '../ports/log-store.ts';
import type { ByteReader } from './byte-reader.ts';
import type { ByteWriter } from './byte-writer.ts';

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
