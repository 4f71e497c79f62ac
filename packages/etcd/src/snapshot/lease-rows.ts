/**
 * Collects the leases for a snapshot without blocking the event loop. Like etcd, it orders them by their unsigned IDs.
 */
import { firstNotBefore } from 'zlayer-consensus/toolkit';
import { type CoordinationStateMachine, KEYS_PER_STEP, type LeaseState } from 'zlayer-coordination/store';
import { scanLeases } from '../member/kv/scan-keys.ts';
import { nextTurn } from '../system/timers.ts';
import { encodeMessage } from '../wire/schema.ts';
import type { Bucket } from './bolt-file.ts';

type Lease = Pick<LeaseState, 'lease' | 'ttlMs'>;

const unsigned = (lease: bigint): bigint => BigInt.asUintN(64, lease);

export class LeaseRows {
  readonly #scanned: Lease[] = [];
  /** The leases that were revoked before the scan reached them. */
  readonly #revoked = new Set<bigint>();

  static async scan(state: Pick<CoordinationStateMachine, 'leases'>): Promise<LeaseRows> {
    const rows = new LeaseRows();
    for await (const page of scanLeases(state)) {
      rows.#scanned.push(...page);
    }
    return rows;
  }

  /** Adds the lease of an exported key if the scan has missed it. Without its lease, the key would never expire. */
  require(lease: bigint): void {
    if (lease !== 0n && this.#scanned[this.#indexOf(lease)]?.lease !== lease) {
      this.#revoked.add(lease);
    }
  }

  async bucket(): Promise<Bucket> {
    const leases = await this.#merged();
    const value = (index: number): Uint8Array => {
      const { lease, ttlMs = 0 } = leases[index] ?? {};
      return encodeMessage('StoredLease', { ID: lease, TTL: Math.ceil(ttlMs / 1000) });
    };
    const key = (index: number): Uint8Array => {
      const bytes = Buffer.alloc(8);
      bytes.writeBigInt64BE(leases[index]?.lease ?? 0n);
      return bytes;
    };
    return { name: 'lease', rowCount: leases.length, key, value, valueBytes: (index) => value(index).byteLength };
  }

  async #merged(): Promise<readonly Lease[]> {
    const merged: Lease[] = [];
    const revoked = BigUint64Array.from(this.#revoked).sort();
    let scannedCount = 0;
    let revokedCount = 0;
    for (;;) {
      const scanned = this.#scanned[scannedCount];
      const id = revoked[revokedCount];
      const isRevokedNext = id !== undefined && (scanned === undefined || id < unsigned(scanned.lease));
      if (isRevokedNext) {
        merged.push({ lease: BigInt.asIntN(64, id), ttlMs: 1 });
        revokedCount += 1;
      } else if (scanned === undefined) {
        return merged;
      } else {
        merged.push(scanned);
        scannedCount += 1;
      }
      if (merged.length % KEYS_PER_STEP === 0) {
        await nextTurn();
      }
    }
  }

  /** Returns the position in `#scanned` at which `lease` is, or would have to be inserted. */
  #indexOf(lease: bigint): number {
    const isBefore = (at: number): boolean => unsigned(this.#scanned[at]?.lease ?? 0n) < unsigned(lease);
    return firstNotBefore(0, this.#scanned.length, isBefore);
  }
}
