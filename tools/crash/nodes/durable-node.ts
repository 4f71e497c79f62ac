/** A complete node on real files, with short timeouts to keep tests fast. */
import { join } from 'node:path';
import { SILENT_LOGGER } from 'zlayer-consensus/toolkit';
import type { MemHub } from '../../../packages/consensus/src/adapters/network/memory/index.ts';
import { openDurableStorage } from '../../../packages/consensus/src/adapters/storage/data-directory.ts';
import { FileSnapshotStore } from '../../../packages/consensus/src/adapters/storage/snapshots/file-snapshot-store.ts';
import { systemFileSystem } from '../../../packages/consensus/src/adapters/system/system-file-system.ts';
import type { ConsensusConfig } from '../../../packages/consensus/src/base/config.ts';
import type { FileSystem } from '../../../packages/consensus/src/base/ports/file-system.ts';
import type { NodeId } from '../../../packages/consensus/src/core/ids.ts';
import type { ConsensusNode } from '../../../packages/consensus/src/node/consensus-node.ts';
import { ConsensusNodeBuilder } from '../../../packages/consensus/src/node/consensus-node-builder.ts';
import { type LedgerKind, type LedgerRequest, type LedgerResponse, type LedgerRow, makeLedger } from './ledger.ts';

export type LedgerNode = ConsensusNode<LedgerRequest, LedgerResponse>;

export interface DurableNode {
  readonly node: LedgerNode;
  rows(): ReadonlyMap<number, LedgerRow>;
  /** Copies a state on disk, which fails unless its rows have the checksum that is stored with them. */
  verify(): Promise<unknown>;
}

export interface DurableNodeOptions {
  readonly id: NodeId;
  readonly directory: string;
  readonly kind: LedgerKind;
  readonly hub: MemHub;
  /** The file system of the snapshot store. */
  readonly fileSystem?: FileSystem;
  /** Receives the start and the end of each flush of a state on disk. */
  readonly report?: (name: string) => void;
}

/** Snapshots are small and frequent, so the log is compacted often. */
export const CONFIG: Partial<ConsensusConfig> = Object.freeze({
  clusterName: 'crash',
  heartbeatIntervalMs: 20,
  electionTimeoutMinMs: 100,
  electionTimeoutMaxMs: 150,
  snapshotLogsSinceLast: 40,
  maxInSnapshotLogToKeep: 5,
  snapshotChunkBytes: 4096,
  // The workloads do not retry, so a slow machine must not cause `BUSY`.
  maxQueueDelayMs: 60_000,
});

export async function startDurableNode(options: DurableNodeOptions): Promise<DurableNode> {
  const { id, directory, kind, hub, fileSystem = systemFileSystem } = options;
  const storage = await openDurableStorage({ directory });
  const snapshotStore = new FileSnapshotStore({ directory: join(directory, 'snapshots'), fileSystem });
  const ledger = makeLedger(kind, storage.stateDirectory);
  const { stateMachine } = ledger;
  const { inPlaceSnapshot } = stateMachine;
  if (inPlaceSnapshot !== undefined) {
    const { flush } = inPlaceSnapshot;
    inPlaceSnapshot.flush = async () => {
      options.report?.('state flush');
      await flush();
      options.report?.('state flush done');
    };
  }
  const node = await new ConsensusNodeBuilder<LedgerRequest, LedgerResponse>(id, addressOf(id))
    .withConfig(CONFIG)
    .withLogger(SILENT_LOGGER)
    .buildWith({ logStore: storage.logStore, snapshotStore }, stateMachine, hub.network(addressOf(id)));
  const verify = async (): Promise<unknown> => kind === 'disk' && (await node.raft.trigger().snapshot());
  return { node, rows: () => ledger.rows(), verify };
}

/** Resolves when the sole voter is leader and has applied its entire log. */
export async function whenLeading<Request, Response>(node: ConsensusNode<Request, Response>): Promise<void> {
  await node
    .wait()
    .metrics(
      ({ state, currentTerm, lastApplied }) => state === 'leader' && lastApplied.term === currentTerm,
      'leadership',
    );
}

export function addressOf(id: NodeId): string {
  return `n${id}:1`;
}
