/** A complete node on declared tables. */
import { join } from 'node:path';
import { SILENT_LOGGER } from 'zlayer-consensus/toolkit';
import type { MemHub } from '../../../packages/consensus/src/adapters/network/memory/index.ts';
import { openDurableStorage } from '../../../packages/consensus/src/adapters/storage/data-directory.ts';
import type { NodeId } from '../../../packages/consensus/src/core/ids.ts';
import type { ConsensusNode } from '../../../packages/consensus/src/node/consensus-node.ts';
import { ConsensusNodeBuilder } from '../../../packages/consensus/src/node/consensus-node-builder.ts';
import { EncodedRows } from '../../../packages/lmdb/src/rows/encoded-rows.ts';
import { LmdbStateMachine } from '../../../packages/lmdb/src/store/lmdb-state-machine.ts';
import { addressOf, CONFIG } from '../nodes/durable-node.ts';
import { type LedgerRow, ledgerRequest } from '../nodes/ledger.ts';
import { instantiateTables, type Release, type TableView } from './table-app.ts';

export interface TableNode extends AsyncDisposable {
  readonly node: ConsensusNode<unknown, unknown>;
  /** Proposes a request with its idempotency key, and resolves with the log index at which it was first applied. */
  post(id: number): Promise<number>;
  read<T>(read: (db: TableView) => T): T;
  /** Reads the rows below the tables, which include those of the library. */
  readEncoded<T>(read: (rows: EncodedRows) => T): T;
  /** Returns the applied requests by their IDs. */
  rows(): ReadonlyMap<number, LedgerRow>;
  flush(): Promise<unknown>;
}

/** The folders of the nodes 1 and 2. */
export const NODE_FOLDERS = ['leader', 'learner'] as const;

/** The time limit of calls and waits. */
export const PATIENCE_MS = 120_000;

/**
 * A request that changes all cells blocks the process for longer than the election timeout of `CONFIG`. At its heartbeat
 * interval, the periodic checks of the files would take most of the time on a busy machine.
 */
const TIMEOUTS = {
  heartbeatIntervalMs: 100,
  electionTimeoutMinMs: 5000,
  electionTimeoutMaxMs: 10_000,
  proposeTimeoutMs: PATIENCE_MS,
} as const;

export async function startTableNode(
  id: NodeId,
  { directory, hub, release }: { readonly directory: string; readonly hub: MemHub; readonly release: Release },
): Promise<TableNode> {
  const storage = await openDurableStorage({ directory: join(directory, NODE_FOLDERS[id - 1] ?? '') });
  const { instance, machine } = instantiateTables(release, storage.stateDirectory);
  const node = await new ConsensusNodeBuilder(id, addressOf(id))
    .withConfig({ ...CONFIG, ...TIMEOUTS, snapshotChunkBytes: 64 * 1024 })
    .withLogger(SILENT_LOGGER)
    .buildWith(storage, instance.stateMachine, hub.network(addressOf(id)));
  const { commands } = instance.attach(node);
  // Safe: the store has replaced the machine's `read` by one that passes the tables.
  const read = <T>(query: (db: TableView) => T): T => machine.read((db) => query(db as unknown as TableView));
  const readTransaction = LmdbStateMachine.prototype.read.bind(machine);
  return {
    node,
    post: async (id) => (await commands.post(ledgerRequest(id), { idempotencyKey: `request-${id}` })).value,
    read,
    readEncoded: (query) => readTransaction((transaction) => query(new EncodedRows(transaction))),
    rows: () => read((db) => new Map(db.requests.range().map((row) => [row.id, row]))),
    flush: () => machine.flush(),
    [Symbol.asyncDispose]: () => node.shutdown(),
  };
}
