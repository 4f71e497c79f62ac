/**
 * The memory that the idempotency keys of an in-memory replica take, and may take. These figures differ between nodes,
 * so only a proposer may use them (see `key-room.ts`), and `apply` never does.
 */

import type { Clock } from '../base/ports/clock.ts';
import { heapLimitBytes } from '../base/system/heap-limit.ts';
import type { RowIndex, Usage } from './row-index.ts';
import { type AppStore, KEYS, KEYS_BY_AGE, type KeyRow, type Row } from './tables.ts';

/**
 * The share of the heap for the keys of one replica. It is small because receiving a snapshot needs a second copy.
 * Once the keys of all replicas in a process take that much, each replica drops those that it need not keep.
 */
const REPLICA_HEAP_SHARE = 1 / 8;

/** Once the keys of all replicas in a process take this share of the heap, the largest users get no more. */
const PROCESS_HEAP_SHARE = 1 / 4;

/** The share of a group's `maxBytes` for its keys. */
const GROUP_SHARE = 1 / 4;

/** What a key takes besides its name and its outcome. */
export const KEY_OVERHEAD_BYTES = 256;

/** The limits that the host of a replica sets. */
export interface MemoryLimits {
  /** Returns the `maxBytes` of the group. */
  readonly maxBytes?: (() => number) | undefined;
  /** Default: that of this process. */
  readonly heapLimitBytes?: number | undefined;
}

/** The keys of all open replicas in one process. */
interface ProcessUsage {
  bytes: number;
  replicaCount: number;
}

/** The replicas of one process share their clock, also if that process is simulated. */
const PROCESSES = new WeakMap<Clock, ProcessUsage>();

/** A store that keeps its tables in memory. */
export interface MemoryAppStore<View> extends AppStore<View> {
  readonly keyMemory: KeyMemory;
}

/** Returns `null` for a store on disk. */
export function keyMemoryOf(store: AppStore<unknown> | MemoryAppStore<unknown>): KeyMemory | null {
  return 'keyMemory' in store ? store.keyMemory : null;
}

export function isKeyTable(table: string): boolean {
  return table === KEYS_BY_AGE || table === KEYS;
}

/** Returns the size of a row of a table of keys, as `estimateBytes` counts it for a group's `maxBytes`. */
export function bytesOfKey(row: Row): number {
  // Safe: the caller has checked the table.
  const { key, $packed } = row as KeyRow;
  return KEY_OVERHEAD_BYTES + 2 * key.length + $packed.length;
}

export class KeyMemory {
  /** Called with each key that is stored, and its size. */
  onStored: ((key: string, bytes: number) => void) | null = null;
  readonly #indexOf: (table: string) => RowIndex;
  readonly #process: ProcessUsage;
  readonly #heapBytes: number;
  readonly #maxBytes: MemoryLimits['maxBytes'];
  #ownLimitBytes = 0;
  /** This replica's part of the bytes in `#process`; `null` unless the replica is open. */
  #reportedBytes: number | null = null;

  constructor(indexOf: (table: string) => RowIndex, clock: Clock, limits: MemoryLimits) {
    this.#indexOf = indexOf;
    this.#process = PROCESSES.get(clock) ?? { bytes: 0, replicaCount: 0 };
    PROCESSES.set(clock, this.#process);
    this.#heapBytes = limits.heapLimitBytes ?? heapLimitBytes();
    this.#maxBytes = limits.maxBytes;
    this.readLimit();
  }

  /** All stored keys, including those that have expired. */
  get total(): Usage {
    return sum(this.#indexOf(KEYS).total, this.#indexOf(KEYS_BY_AGE).total);
  }

  /** The most that the keys which must be kept may take now. */
  get limitBytes(): number {
    const { bytes, replicaCount } = this.#process;
    const leftBytes = PROCESS_HEAP_SHARE * this.#heapBytes - (bytes - (this.#reportedBytes ?? 0));
    const fairBytes = (REPLICA_HEAP_SHARE * this.#heapBytes) / Math.max(1, replicaCount);
    return Math.min(this.#ownLimitBytes, Math.max(leftBytes, fairBytes));
  }

  /** How much of their room all stored keys take. From 1 on, old keys should be dropped. */
  get fullness(): number {
    const ofProcess = this.#process.bytes / (REPLICA_HEAP_SHARE * this.#heapBytes);
    return Math.max(this.total.bytes / this.#ownLimitBytes, ofProcess);
  }

  /** Returns the keys that were stored after `storedMs`. Those in `KEYS` are assumed to last for `retentionMs`. */
  storedAfter(storedMs: number, retentionMs: number): Usage {
    return sum(this.#indexOf(KEYS).after(storedMs + retentionMs), this.#indexOf(KEYS_BY_AGE).after(storedMs));
  }

  /** Reads the group's `maxBytes`, which may be raised while the group is awake. */
  readLimit(): void {
    const groupBytes = this.#maxBytes?.() ?? Number.POSITIVE_INFINITY;
    this.#ownLimitBytes = Math.min(REPLICA_HEAP_SHARE * this.#heapBytes, GROUP_SHARE * groupBytes);
  }

  open(): void {
    this.close();
    this.#process.replicaCount += 1;
    this.#reportedBytes = 0;
    this.update();
  }

  /** Call it after the tables of keys have changed. */
  update(): void {
    if (this.#reportedBytes !== null) {
      const { bytes } = this.total;
      this.#process.bytes += bytes - this.#reportedBytes;
      this.#reportedBytes = bytes;
    }
  }

  close(): void {
    if (this.#reportedBytes !== null) {
      this.#process.replicaCount -= 1;
      this.#process.bytes -= this.#reportedBytes;
      this.#reportedBytes = null;
    }
  }
}

function sum(a: Usage, b: Usage): Usage {
  return { count: a.count + b.count, bytes: a.bytes + b.bytes };
}
