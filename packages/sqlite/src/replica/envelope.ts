/**
 * An entry of the log: who sent it, whether that node wants to write again, and a group.
 *
 * ```text
 *   0  names the process that sent it : 8 bytes
 *   8  1 if it wants to write again, plus 2 if there are errands, plus 4 if the group asks for no time : u8
 *   9  only then: their bytes : u32, and the errands, as errands.ts has them
 *      the group, as replica.ts has it; nothing if only the rest is to be told
 * ```
 */
export interface Envelope {
  /** 16 hexadecimal digits. */
  readonly sender: string;
  readonly wantsToken: boolean;
  /** Is `holdMs` of the group known to be 0, without a look at the file? */
  readonly hasNoHold?: boolean;
  /** Without a group, an offer; with one, the answers to offers. */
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
