/**
 * The outer format of a log entry: its sender, whether the sender wants the write token, and an optional batch.
 *
 * ```text
 *   0  ID of the sending process : 8 bytes
 *   8  flags: 1 wants the token, 2 holds the lease : u8
 *   9  the batch (see replica.ts); empty if the entry is only an announcement
 * ```
 */
export interface Envelope {
  /** 16 hexadecimal digits. */
  readonly sender: string;
  readonly wantsToken: boolean;
  /** With a batch: the sender has the write lease once the batch is accepted. Without one: it renews the lease. */
  readonly holdsLease: boolean;
  readonly batch: Uint8Array;
}

const FLAGS_AT = 8;
const HEAD_BYTES = 9;
const WANTS_TOKEN = 1;
const HOLDS_LEASE = 2;

export function encodeEnvelope({ sender, wantsToken, holdsLease, batch }: Envelope): Uint8Array {
  const head = Buffer.alloc(HEAD_BYTES);
  head.write(sender, 'hex');
  head[FLAGS_AT] = (wantsToken ? WANTS_TOKEN : 0) | (holdsLease ? HOLDS_LEASE : 0);
  return Buffer.concat([head, batch]);
}

export function decodeEnvelope(entry: Uint8Array): Envelope {
  const head = Buffer.from(entry.subarray(0, HEAD_BYTES));
  const flags = head[FLAGS_AT] ?? 0;
  return {
    sender: head.toString('hex', 0, FLAGS_AT),
    wantsToken: (flags & WANTS_TOKEN) !== 0,
    holdsLease: (flags & HOLDS_LEASE) !== 0,
    batch: entry.subarray(HEAD_BYTES),
  };
}
