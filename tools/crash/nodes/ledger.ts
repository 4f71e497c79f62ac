/**
 * The state machine of the crash tests, which records the apply count, log index and checksum of each request, and the
 * account that checks it.
 */

import assert from 'node:assert/strict';
import { crc32 } from 'node:zlib';
import { MemStateMachine } from '../../../packages/consensus/src/adapters/storage/memory/index.ts';
import type { StateMachine } from '../../../packages/consensus/src/base/ports/state-machine.ts';
import { LmdbStateMachine } from '../../../packages/lmdb/src/store/lmdb-state-machine.ts';
import { sampleBytes } from '../../../packages/testing/src/conformance/expect.ts';
import type { Checked } from '../support/crash-run.ts';
import type { Report } from '../support/victim.ts';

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

export type LedgerKind = 'memory' | 'disk';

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
  return kind === 'memory' ? memoryLedger() : diskLedger(directory);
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

function diskLedger(directory: string): Ledger {
  const stateMachine = new LmdbStateMachine<LedgerRequest, LedgerResponse>({
    directory,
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

/** Tracks the issued and acknowledged proposals of all processes that use one ledger in succession. */
export class LedgerAccount {
  /** Issued proposals in call order, without those known to be absent from the log. */
  #called: number[] = [];
  readonly #acknowledged = new Set<number>();
  /** The number of proposals acknowledged to the latest process. */
  #newCount = 0;

  /** Adds the reports of a killed process. */
  add(reports: readonly Report[]): void {
    const before = this.#acknowledged.size;
    for (const { name, number } of reports) {
      if (name === 'call propose') {
        this.#called.push(number);
      }
      if (name === 'done propose') {
        this.#acknowledged.add(number);
      }
    }
    this.#newCount = this.#acknowledged.size - before;
  }

  /** @throws AssertionError if a proposal is lost, phantom, duplicated, altered or out of order */
  check(rows: ReadonlyMap<number, LedgerRow>): Checked {
    const found = [...rows.keys()].sort((a, b) => a - b);
    for (const id of this.#acknowledged) {
      assert.ok(rows.has(id), `acknowledged proposal ${id} is lost`);
    }
    let lastIndex = 0;
    for (const id of found) {
      const { checksum, times, index } = rows.get(id) ?? { checksum: 0, times: 0, index: 0 };
      assert.equal(times, 1, `proposal ${id} was applied ${times} times`);
      assert.equal(checksum, crc32(ledgerRequest(id).payload), `proposal ${id} has a different payload`);
      assert.ok(index > lastIndex, `proposal ${id} at index ${index} precedes an earlier proposal at ${lastIndex}`);
      lastIndex = index;
    }
    const present = this.#called.filter((id) => rows.has(id));
    assert.deepEqual(found, present, 'a proposal was applied but never issued');
    checkPrefixes(present);
    this.#called = present;
    // A proposal that survived one crash must survive all later ones.
    const unacknowledged = present.length - this.#acknowledged.size;
    for (const id of present) {
      this.#acknowledged.add(id);
    }
    return { acknowledged: this.#newCount, unacknowledged };
  }
}

/** A process proposes in ID order, so its surviving proposals must form a prefix. */
function checkPrefixes(present: readonly number[]): void {
  for (const [position, id] of present.entries()) {
    const isFirst = id % IDS_PER_PROCESS === 1;
    assert.ok(isFirst || present[position - 1] === id - 1, `proposal ${id} was applied, but its predecessor was not`);
  }
}
