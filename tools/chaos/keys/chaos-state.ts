/** The replicated state: a key-value map, and a ledger of every applied write. */
import { createHash } from 'node:crypto';
import type { StateMachine } from 'zlayer-consensus/ports';
import { MemStateMachine } from 'zlayer-consensus/storage/memory';
import { LmdbStateMachine } from 'zlayer-consensus-lmdb';

export type Value = string | number | boolean | null;

/** A write, with the unique ID of the client operation. */
export type ChaosRequest = { readonly id: number } & (
  | { readonly type: 'put'; readonly key: string; readonly value: Value }
  | { readonly type: 'delete'; readonly key: string }
  | { readonly type: 'cas'; readonly key: string; readonly from: Value; readonly to: Value }
);

/** `null` for a put, whether the key existed for a delete, and whether the swap happened for a compare-and-set. */
export type ChaosResponse = boolean | null;

/** The common interface of the in-memory and on-disk state. */
export interface ChaosState {
  readonly stateMachine: StateMachine<ChaosRequest, ChaosResponse>;
  /** Returns `null` if the key does not exist. */
  get(key: string): Value;
  list(prefix: string): readonly (readonly [string, Value])[];
  /** Returns pairs of an operation ID and the number of times that write was applied. */
  ledger(): readonly (readonly [number, number])[];
}

interface Rows {
  get(key: string): Value | undefined;
  put(key: string, value: Value): void;
  remove(key: string): void;
}

function apply(rows: Rows, request: ChaosRequest): ChaosResponse {
  const current = rows.get(request.key) ?? null;
  switch (request.type) {
    case 'put':
      rows.put(request.key, request.value);
      return null;
    case 'delete':
      rows.remove(request.key);
      return current !== null;
    default:
      if (current !== request.from) {
        return false;
      }
      if (request.to === null) {
        rows.remove(request.key);
      } else {
        rows.put(request.key, request.to);
      }
      return true;
  }
}

interface MemState {
  readonly entries: Map<string, Value>;
  readonly ledger: Map<number, number>;
}

export function stateInMemory(): ChaosState {
  const stateMachine = new MemStateMachine<MemState, ChaosRequest, ChaosResponse>({
    initialState: () => ({ entries: new Map(), ledger: new Map() }),
    apply({ entries, ledger }, request) {
      ledger.set(request.id, (ledger.get(request.id) ?? 0) + 1);
      const rows: Rows = {
        get: (key) => entries.get(key),
        put: (key, value) => entries.set(key, value),
        remove: (key) => entries.delete(key),
      };
      return apply(rows, request);
    },
  });
  return {
    stateMachine,
    get: (key) => stateMachine.state.entries.get(key) ?? null,
    list: (prefix) => [...stateMachine.state.entries].filter(([key]) => key.startsWith(prefix)).sort(byKey),
    ledger: () => [...stateMachine.state.ledger].sort(([a], [b]) => a - b),
  };
}

const ENTRIES = 'entries';
const LEDGER = 'ledger';

export function stateOnDisk(directory: string): ChaosState {
  const stateMachine = new LmdbStateMachine<ChaosRequest, ChaosResponse>({
    directory,
    apply(transaction, request) {
      const ledger = transaction.table<number, number>(LEDGER);
      ledger.put(request.id, (ledger.get(request.id) ?? 0) + 1);
      return apply(transaction.table<string, Value>(ENTRIES), request);
    },
  });
  return {
    stateMachine,
    get: (key) => stateMachine.read((transaction) => transaction.table<string, Value>(ENTRIES).get(key)) ?? null,
    list: (prefix) =>
      stateMachine.read((transaction) => [...transaction.table<string, Value>(ENTRIES).range({ prefix })]),
    ledger: () => stateMachine.read((transaction) => [...transaction.table<number, number>(LEDGER).range()]),
  };
}

/** Returns a hash of the state, for comparing replicas. */
export function digestOf(state: ChaosState): string {
  const content = JSON.stringify([state.list('').toSorted(byKey), state.ledger()]);
  return createHash('sha256').update(content).digest('hex').slice(0, 16);
}

function byKey([a]: readonly [string, unknown], [b]: readonly [string, unknown]): number {
  return a < b ? -1 : 1;
}
