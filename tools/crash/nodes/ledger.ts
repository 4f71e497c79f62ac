/**
 * The state machine of the crash tests, which records the apply count, log index and checksum of each request, and the
 * account that checks it.
 */
import { crc32 } from 'node:zlib';
import type { StateMachine } from '../../../packages/consensus/src/ports/state-machine.ts';
import { MemStateMachine } from '../../../packages/consensus/src/storage/memory/index.ts';
import { LmdbStateMachine } from '../../../packages/lmdb/src/lmdb-state-machine.ts';
import { sampleBytes } from '../../../packages/testing/src/conformance/expect.ts';

export interface LedgerRequest {
  readonly id: number;
  readonly payload: Uint8Array;
}

export interface LedgerRow {
  readonly checksum: number;
  readonly times: number;
  readonly index: number;
}

/** The log index of the request. */
export type LedgerResponse = number;

/** `synced` is an on-disk state machine that is synced in place, so that the log is compacted without a snapshot. */
export type LedgerKind = 'memory' | 'disk' | 'synced';

export interface Ledger {
  readonly stateMachine: StateMachine<LedgerRequest, LedgerResponse>;
  /** Returns the rows by request ID. */
  rows(): ReadonlyMap<number, LedgerRow>;
}

/** The size of each process's ID range. A later process uses a higher range. */
export const IDS_PER_PROCESS = 1_000_000;

const PAYLOAD_BYTES: readonly number[] = [10, 100, 1000, 10_000];

export function ledgerRequest(id: number): LedgerRequest {
  return { id, payload: sampleBytes(PAYLOAD_BYTES[id % PAYLOAD_BYTES.length] ?? 0, id) };
}

/** Returns the start (exclusive) of the first ID range that this ledger has not used. */
export function nextIds(rows: ReadonlyMap<number, LedgerRow>): number {
  const last = Math.max(0, ...rows.keys());
  return last - (last % IDS_PER_PROCESS) + IDS_PER_PROCESS;
}

/** @param directory Used only by on-disk state machines. */
export function makeLedger(kind: LedgerKind, directory: string): Ledger {
  return kind === 'memory' ? memoryLedger() : diskLedger(directory, kind === 'synced');
}

function memoryLedger(): Ledger {
  const stateMachine = new MemStateMachine<Map<number, LedgerRow>, LedgerRequest, LedgerResponse>({
    initialState: () => new Map(),
    apply(rows, request, { logId }) {
      rows.set(request.id, nextRow(rows.get(request.id), request, logId.index));
      return logId.index;
    },
  });
  return { stateMachine, rows: () => stateMachine.state };
}

function diskLedger(directory: string, snapshotOnDemand: boolean): Ledger {
  const stateMachine = new LmdbStateMachine<LedgerRequest, LedgerResponse>({
    directory,
    snapshotOnDemand,
    apply(transaction, request, { logId }) {
      const rows = transaction.table<number, LedgerRow>('rows');
      rows.put(request.id, nextRow(rows.get(request.id), request, logId.index));
      return logId.index;
    },
  });
  const rows = (): Map<number, LedgerRow> =>
    stateMachine.read((transaction) => new Map(transaction.table<number, LedgerRow>('rows').range()));
  return { stateMachine, rows };
}

function nextRow(row: LedgerRow | undefined, { payload }: LedgerRequest, index: number): LedgerRow {
  return { checksum: crc32(payload), times: (row?.times ?? 0) + 1, index };
}
