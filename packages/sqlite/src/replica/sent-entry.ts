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
export interface SentEntry {
  /** 16 hexadecimal digits. */
  readonly sender: string;
  readonly wantsTurn: boolean;
  /** Is `turnMs` of the group known to be 0, without a look at the file? */
  readonly isBrief?: boolean;
  /** Without a group, an offer; with one, the answers to offers. */
  readonly errands?: Uint8Array | undefined;
  readonly group: Uint8Array;
}

const FLAGS_AT = 8;
const HEAD_BYTES = 9;
const ERRANDS_AT = 13;
const WANTS_TURN = 1;
const HAS_ERRANDS = 2;
const IS_BRIEF = 4;

export function encodeSent({ sender, wantsTurn, isBrief, errands, group }: SentEntry): Uint8Array {
  const head = Buffer.alloc(ERRANDS_AT);
  head.write(sender, 'hex');
  head[FLAGS_AT] = (wantsTurn ? WANTS_TURN : 0) | (errands === undefined ? 0 : HAS_ERRANDS) | (isBrief ? IS_BRIEF : 0);
  head.writeUInt32BE(errands?.byteLength ?? 0, HEAD_BYTES);
  return Buffer.concat(errands === undefined ? [head.subarray(0, HEAD_BYTES), group] : [head, errands, group]);
}

export function decodeSent(entry: Uint8Array): SentEntry {
  const head = Buffer.from(entry.subarray(0, ERRANDS_AT));
  const flags = head[FLAGS_AT] ?? 0;
  const [sender, wantsTurn] = [head.toString('hex', 0, FLAGS_AT), (flags & WANTS_TURN) !== 0];
  const isBrief = (flags & IS_BRIEF) !== 0;
  if ((flags & HAS_ERRANDS) === 0 || head.byteLength < ERRANDS_AT) {
    return { sender, wantsTurn, isBrief, group: entry.subarray(HEAD_BYTES) };
  }
  const groupAt = ERRANDS_AT + head.readUInt32BE(HEAD_BYTES);
  return { sender, wantsTurn, isBrief, errands: entry.subarray(ERRANDS_AT, groupAt), group: entry.subarray(groupAt) };
}
