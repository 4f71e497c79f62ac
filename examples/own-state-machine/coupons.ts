/**
 * A state machine written from scratch. It stores one bit per coupon, set when the coupon is redeemed. 100 million
 * coupons take 12.5 MB, and a snapshot takes a few milliseconds.
 */
import { createHash } from 'node:crypto';
import { SnapshotError, StorageError } from 'zlayer-consensus';
import { NO_LOG_ID, NO_MEMBERSHIP } from 'zlayer-consensus/core';
import type { AppliedState, Codec, Entry, SnapshotMeta, StateMachine, StateSnapshot } from 'zlayer-consensus/ports';

export type Redemption = 'redeemed' | 'was redeemed before' | 'no such coupon';

const FORMAT = 'coupons/1';
const CHUNK_BYTES = 256 * 1024;

/** A request is the number of a coupon, from 0. Queries get the machine itself. */
export class Coupons implements StateMachine<number, Redemption, Coupons> {
  /** After a restart the library restores the newest snapshot, and applies the log after it. */
  readonly isDurable = false;
  readonly count: number;
  #bits: Uint8Array;
  #applied: AppliedState = { lastApplied: NO_LOG_ID, lastTimeMs: 0, membership: NO_MEMBERSHIP };
  #codec: Codec<number, Redemption> | null = null;

  constructor(count: number) {
    this.count = count;
    this.#bits = new Uint8Array(Math.ceil(count / 8));
  }

  isRedeemed(coupon: number): boolean {
    return ((this.#bits[coupon >>> 3] ?? 0) & (1 << (coupon & 7))) !== 0;
  }

  async open(codec: Codec<number, Redemption>): Promise<AppliedState> {
    this.#codec = codec;
    return this.#applied;
  }

  applied(): AppliedState {
    return this.#applied;
  }

  apply(entries: readonly Entry[]): readonly (Redemption | undefined)[] {
    const codec = this.#opened();
    return entries.map(({ logId, timeMs, kind, payload, membership }) => {
      const coupon = kind === 'normal' ? codec.decodeRequest(payload) : undefined;
      // The applied position and the membership are part of the state.
      const members = membership === null ? this.#applied.membership : { logId, membership };
      this.#applied = { lastApplied: logId, lastTimeMs: timeMs, membership: members };
      return coupon === undefined ? undefined : this.#redeem(coupon);
    });
  }

  read<T>(query: (coupons: Coupons) => T): T {
    return query(this);
  }

  async snapshot(): Promise<StateSnapshot> {
    this.#opened();
    // Copy the bits, because `apply` continues while the snapshot is written.
    const bits = this.#bits.slice();
    return {
      applied: this.#applied,
      codecId: FORMAT,
      async *chunks() {
        for (let at = 0; at < bits.length; at += CHUNK_BYTES) yield bits.subarray(at, at + CHUNK_BYTES);
      },
      checksum: () => ({ method: `${FORMAT} sha256`, value: createHash('sha256').update(bits).digest('hex') }),
      close: async () => undefined,
    };
  }

  /** Replaces the state only after the whole snapshot has arrived. */
  async restore(meta: SnapshotMeta, format: string, chunks: AsyncIterable<Uint8Array>): Promise<void> {
    const parts: Uint8Array[] = [];
    for await (const chunk of chunks) parts.push(chunk);
    const bytes = Buffer.concat(parts);
    if (format !== FORMAT || bytes.length !== this.#bits.length) {
      throw new SnapshotError(`expected a snapshot of ${this.count} coupons, got ${bytes.length} bytes of ${format}`);
    }
    this.#bits = bytes;
    this.#applied = { lastApplied: meta.lastLogId, lastTimeMs: meta.lastTimeMs, membership: meta.membership };
  }

  async close(): Promise<void> {
    this.#codec = null;
  }

  #opened(): Codec<number, Redemption> {
    if (this.#codec === null) throw new StorageError('the coupons are closed');
    return this.#codec;
  }

  #redeem(coupon: number): Redemption {
    if (!(Number.isInteger(coupon) && coupon >= 0 && coupon < this.count)) return 'no such coupon';
    if (this.isRedeemed(coupon)) return 'was redeemed before';
    this.#bits[coupon >>> 3] = (this.#bits[coupon >>> 3] ?? 0) | (1 << (coupon & 7));
    return 'redeemed';
  }
}
