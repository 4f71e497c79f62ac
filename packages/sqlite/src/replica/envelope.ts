/**
 * The outer format of a log entry: its sender, whether the sender wants the write token, and an optional batch.
 *
 * ```text
 *   0  ID of the sending process : 8 bytes
 *   8  flags: 1 wants the token, 2 has delegation data, 4 the batch has no hold time : u8
 *   9  with flag 2: length : u32, then the delegation data (see delegation.ts)
 *      the batch (see replica.ts); empty if the entry is only an announcement
 * ```
 */
export interface Envelope {
  /** 16 hexadecimal digits. */
  readonly sender: string;
  readonly wantsToken: boolean;
  /** True if the batch's `holdMs` is known to be 0, so the receiver need not read it from the file. */
  readonly hasNoHold?: boolean;
  /** An offer if the entry has no batch; otherwise the results of offers. */
  readonly delegation?: Uint8Array | undefined;
  readonly batch: Uint8Array;
}

const FLAGS_AT = 8;
const HEAD_BYTES = 9;
const DELEGATION_AT = 13;
const WANTS_TOKEN = 1;
const HAS_DELEGATION = 2;
const HAS_NO_HOLD = 4;

export function encodeEnvelope({ sender, wantsToken, hasNoHold, delegation, batch }: Envelope): Uint8Array {
  const head = Buffer.alloc(DELEGATION_AT);
  head.write(sender, 'hex');
  head[FLAGS_AT] =
    (wantsToken ? WANTS_TOKEN : 0) | (delegation === undefined ? 0 : HAS_DELEGATION) | (hasNoHold ? HAS_NO_HOLD : 0);
  head.writeUInt32BE(delegation?.byteLength ?? 0, HEAD_BYTES);
  return Buffer.concat(delegation === undefined ? [head.subarray(0, HEAD_BYTES), batch] : [head, delegation, batch]);
}

export function decodeEnvelope(entry: Uint8Array): Envelope {
  const head = Buffer.from(entry.subarray(0, DELEGATION_AT));
  const flags = head[FLAGS_AT] ?? 0;
  const [sender, wantsToken] = [head.toString('hex', 0, FLAGS_AT), (flags & WANTS_TOKEN) !== 0];
  const hasNoHold = (flags & HAS_NO_HOLD) !== 0;
  if ((flags & HAS_DELEGATION) === 0 || head.byteLength < DELEGATION_AT) {
    return { sender, wantsToken, hasNoHold, batch: entry.subarray(HEAD_BYTES) };
  }
  const batchAt = DELEGATION_AT + head.readUInt32BE(HEAD_BYTES);
  return {
    sender,
    wantsToken,
    hasNoHold,
    delegation: entry.subarray(DELEGATION_AT, batchAt),
    batch: entry.subarray(batchAt),
  };
}
