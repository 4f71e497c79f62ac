/**
 * A state machine written from scratch. It stores one bit per coupon, set when the coupon is redeemed. 100 million
 * coupons take 12.5 MB, and a snapshot takes a few milliseconds.
 */
import { createHash } from 'node:crypto';
import { SnapshotError, StorageError } from 'zlayer-consensus';
import type { Commands, SizedChecksum, SnapshotMeta, StateMachine, StateSnapshot } from 'zlayer-consensus/ports';

export type Redemption = 'redeemed' | 'was redeemed before' | 'no such coupon';

const FORMAT = 'coupons/1';
const CHUNK_BYTES = 256 * 1024;

/** A request is the number of a coupon, from 0. Queries get the machine itself. */
export class Coupons implements StateMachine<number, Redemption, Coupons> {
  /** After a restart the library restores the newest snapshot, and applies the log after it. */
  readonly isDurable = false;
  readonly count: number;
  #bits: Uint8Array;
  #isOpen = false;

  constructor(count: number) {
    this.count = count;
    this.#bits = new Uint8Array(Math.ceil(count / 8));
  }

  isRedeemed(coupon: number): boolean {
    return ((this.#bits[coupon >>> 3] ?? 0) & (1 << (coupon & 7))) !== 0;
  }

  async open(): Promise<void> {
    this.#isOpen = true;
  }

  apply(commands: Commands<number, Redemption>): void {
    this.#checkOpen();
    for (let command = commands.next(); command !== null; command = commands.next()) {
      commands.respond(this.#redeem(command.request));
    }
  }

  read<T>(query: (coupons: Coupons) => T): T {
    return query(this);
  }

  async snapshot(): Promise<StateSnapshot> {
    this.#checkOpen();
    // Copy the bits, because `apply` continues while the snapshot is written.
    const bits = this.#bits.slice();
    return {
      codecId: FORMAT,
      async *chunks() {
        for (let at = 0; at < bits.length; at += CHUNK_BYTES) yield bits.subarray(at, at + CHUNK_BYTES);
      },
      close: async () => undefined,
    };
  }

  /** Lets the nodes compare their states, and check the replay after a crash. */
  async checksum(): Promise<SizedChecksum> {
    const value = createHash('sha256').update(this.#bits).digest('hex');
    return { method: `${FORMAT} sha256`, value, sizeBytes: this.#bits.length };
  }

  /** Replaces the state only after the whole snapshot has arrived. */
  async restore(_meta: SnapshotMeta, format: string, chunks: AsyncIterable<Uint8Array>): Promise<void> {
    const parts: Uint8Array[] = [];
    for await (const chunk of chunks) parts.push(chunk);
    const bytes = Buffer.concat(parts);
    if (format !== FORMAT || bytes.length !== this.#bits.length) {
      throw new SnapshotError(`expected a snapshot of ${this.count} coupons, got ${bytes.length} bytes of ${format}`);
    }
    this.#bits = bytes;
  }

  async close(): Promise<void> {
    this.#isOpen = false;
  }

  #checkOpen(): void {
    if (!this.#isOpen) throw new StorageError('the coupons are closed');
  }

  #redeem(coupon: number): Redemption {
    if (!(Number.isInteger(coupon) && coupon >= 0 && coupon < this.count)) return 'no such coupon';
    if (this.isRedeemed(coupon)) return 'was redeemed before';
    this.#bits[coupon >>> 3] = (this.#bits[coupon >>> 3] ?? 0) | (1 << (coupon & 7));
    return 'redeemed';
  }
}
