/** The application of the table workload. Each release replaces the index of the one before, which takes a fill. */
import { crc32 } from 'node:zlib';
import { type AppApi, type AppInstance, appBuilder, type Command } from '../../../packages/consensus/src/app/index.ts';
import {
  type Database,
  type LmdbStateMachine,
  type ReadIndex,
  type TableDeclaration,
  table,
} from '../../../packages/lmdb/src/index.ts';
import { Schema } from '../../../packages/lmdb/src/tables/schema.ts';
import { TableStore } from '../../../packages/lmdb/src/tables/store.ts';
import type { LedgerRequest, LedgerRow } from '../nodes/ledger.ts';

export interface Cell {
  readonly slot: number;
  total: number;
}

type Tables = {
  readonly requests: TableDeclaration<LedgerRow & { readonly id: number }, ['id'], unknown>;
  readonly cells: TableDeclaration<Cell, ['slot'], Readonly<Record<string, ReadIndex<Cell, ['total']>>>>;
};

export type TableView = Pick<Database<Tables>, 'requests' | 'cells'>;

export type TableApi = AppApi<
  { readonly post: Command<TableView, LedgerRequest, LedgerRequest, number> },
  Record<never, never>
>;

export interface Release {
  /** The highest request version. */
  readonly version: number;
  /** If true, idempotency keys expire within the life of a process. Otherwise they outlive the whole run. */
  readonly hasShortKeys: boolean;
}

/** With their index entries, this many cells are more changes than one transaction takes. */
const CELLS = 4500;

/** One request in this many changes all cells. */
export const REQUESTS_PER_ROUND = 100;

const SHORT_RETENTION_MS = 100;

export function indexName(version: number): string {
  return `total${version}`;
}

/** Returns the cells that a request changes. */
export function slotsOf(id: number): readonly number[] {
  return id % REQUESTS_PER_ROUND === 2 ? Array.from({ length: CELLS }, (_, slot) => slot) : [id % CELLS];
}

/** A total depends on all earlier requests for its cell and on their order. It scatters the entries of the index. */
export function nextTotal({ slot, total }: Cell, id: number): number {
  return (31 * total + 7919 * slot + id) % 1_000_003;
}

/** Does what `tableBuilder` and `instantiate` do, but also returns the state machine, which has the library's rows. */
export function instantiateTables(
  { version, hasShortKeys }: Release,
  directory: string,
): { readonly instance: AppInstance<unknown, TableApi>; readonly machine: LmdbStateMachine<unknown, unknown> } {
  const { command, define } = appBuilder<TableView, object>();
  const post = command({
    run(db, { id, payload }: LedgerRequest, { logId }) {
      const times = (db.requests.get({ id })?.times ?? 0) + 1;
      db.requests.delete({ id });
      db.requests.insert({ id, checksum: crc32(payload), times, index: logId.index });
      for (const slot of slotsOf(id)) {
        addTo(db, slot, id);
      }
      return logId.index;
    },
  });
  const app = define({
    commands: { post },
    versions: { min: 1, max: version },
    keyRetentionMs: hasShortKeys ? SHORT_RETENTION_MS : undefined,
  });
  let store: TableStore | undefined;
  const stored = app.storedIn((logic) => {
    store = new TableStore(new Schema(tablesOf(version)), logic, { directory });
    return store;
  });
  const instance = stored.instantiate();
  // Safe: `instantiate` has created the store, which keeps its tables in an `LmdbStateMachine`.
  return { instance, machine: store?.stateMachine as LmdbStateMachine<unknown, unknown> };
}

function addTo(db: TableView, slot: number, id: number): void {
  if (db.cells.has({ slot })) {
    db.cells.update({ slot }, (cell) => {
      cell.total = nextTotal(cell, id);
    });
  } else {
    db.cells.insert({ slot, total: nextTotal({ slot, total: 0 }, id) });
  }
}

function tablesOf(version: number): Tables {
  let cells = table<Cell>().key('slot').index(indexName(version), ['total'], { sinceVersion: version });
  for (let old = 1; old < version; old += 1) {
    cells = cells.index(indexName(old), ['total'], { sinceVersion: old, untilVersion: old + 1 });
  }
  return { requests: table<LedgerRow & { readonly id: number }>().key('id'), cells };
}
