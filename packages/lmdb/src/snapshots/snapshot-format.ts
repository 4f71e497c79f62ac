/**
 * The snapshot format of `LmdbStateMachine`. Equal states produce identical bytes on every node.
 *
 * ```text
 *   snapshot = frame*              one header frame, row frames, one end frame
 *   frame    = content length : u32 | CRC-32 of the content : u32 | content
 *   content  = 1 : u8 | index : u64 | time in ms : u64                 header: the last applied entry
 *            | 2 : u8 | row*                                           rows, in ascending key order
 *            | 3 : u8 | total row count : u64                          end
 *   row      = key length : u32 | key | value length : u32 | value
 * ```
 *
 * Integers are little-endian. Keys are encoded as in `state-key.ts`, and values as by `msgpackCodec`.
 */

import { type LogIndex, SnapshotError } from 'zlayer-consensus';
import {
  ByteReader,
  ByteWriter,
  conversionHint,
  crcOf,
  hex,
  type MakeError,
  putU32,
  splitFrames,
} from 'zlayer-consensus/toolkit';
import type { Row } from '../rows/sorted-changes.ts';
import { putKey, ROW_KEY_BYTES_MAX } from '../rows/state-key.ts';
import { VALUE_BYTES_MAX } from '../rows/state-transaction.ts';

/** Identifies the snapshot format and its version. */
export const LMDB_STATE_CODEC_ID = 'zlayer-lmdb-state/1';

/** A frame is complete once its rows reach this size. */
export const FRAME_BYTES: number = 64 * 1024;

const HEADER = 1;
const ROWS = 2;
const END = 3;

const CRC_BYTES = 4;
const FRAME_HEADER_BYTES = 8;
const LENGTH_BYTES = 4;
const ROW_HEADER_BYTES = 2 * LENGTH_BYTES;
/** The largest valid frame: one that is nearly full, plus the largest possible row. */
const CONTENT_BYTES_MAX = FRAME_BYTES + ROW_HEADER_BYTES + ROW_KEY_BYTES_MAX + VALUE_BYTES_MAX;

export type SnapshotFrame =
  | { readonly type: 'header'; readonly index: LogIndex; readonly timeMs: number }
  | { readonly type: 'rows'; readonly rows: readonly Row[] }
  | { readonly type: 'end'; readonly rowCount: number };

export const corruptSnapshot: MakeError = (problem, cause) =>
  new SnapshotError(`the snapshot is corrupt: ${problem}`, cause);

/** @throws SnapshotError if `codecId` is not this format */
export function checkFormat(codecId: string): void {
  if (codecId !== LMDB_STATE_CODEC_ID) {
    const problem = `the snapshot is in format '${codecId}', this node reads '${LMDB_STATE_CODEC_ID}'`;
    const remedy = conversionHint(codecId, [LMDB_STATE_CODEC_ID]);
    throw new SnapshotError(remedy === null ? problem : `${problem}; ${remedy}`);
  }
}

/** The encoded size of a row. */
export function frameBytesOf([key, value]: Row): number {
  return ROW_HEADER_BYTES + key.length + value.byteLength;
}

/** Encodes a frame. The caller owns the returned bytes. */
export function encodeFrame(frame: SnapshotFrame): Uint8Array {
  const bytes = frame.type === 'rows' ? encodeRows(frame.rows) : encodeOther(frame);
  const content = bytes.subarray(FRAME_HEADER_BYTES);
  putU32(bytes, 0, content.byteLength);
  putU32(bytes, 4, crcOf([content]));
  return bytes;
}

/**
 * Encodes the content of a row frame, and leaves room for the header. It allocates nothing per row, because a state can
 * have millions of rows.
 */
function encodeRows(rows: readonly Row[]): Uint8Array {
  const bytes = Buffer.allocUnsafe(rows.reduce((sum, row) => sum + frameBytesOf(row), FRAME_HEADER_BYTES + 1));
  bytes[FRAME_HEADER_BYTES] = ROWS;
  let at = FRAME_HEADER_BYTES + 1;
  for (const [key, value] of rows) {
    putU32(bytes, at, key.length);
    at = putKey(key, bytes, at + LENGTH_BYTES);
    putU32(bytes, at, value.byteLength);
    bytes.set(value, at + LENGTH_BYTES);
    at += LENGTH_BYTES + value.byteLength;
  }
  return bytes;
}

/** Yields the rows of a row frame that this process has encoded, one at a time and without checking them. */
export function* rowsOfFrame({ buffer, byteOffset, byteLength }: Uint8Array): Generator<Row, void> {
  const bytes = Buffer.from(buffer, byteOffset, byteLength);
  let at = FRAME_HEADER_BYTES + 1;
  while (at < byteLength) {
    const keyStart = at + LENGTH_BYTES;
    const keyEnd = keyStart + bytes.readUInt32LE(at);
    const valueStart = keyEnd + LENGTH_BYTES;
    at = valueStart + bytes.readUInt32LE(keyEnd);
    yield [
      bytes.toString('latin1', keyStart, keyEnd),
      new Uint8Array(buffer, byteOffset + valueStart, at - valueStart),
    ];
  }
}

function encodeOther(frame: Exclude<SnapshotFrame, { readonly type: 'rows' }>): Uint8Array {
  const writer = new ByteWriter();
  writer.u32(0);
  writer.u32(0);
  if (frame.type === 'header') {
    writer.u8(HEADER);
    writer.counter(frame.index);
    writer.counter(frame.timeMs);
  } else {
    writer.u8(END);
    writer.counter(frame.rowCount);
  }
  return writer.finish();
}

/**
 * Decodes frames from chunks of any size.
 * @throws SnapshotError if the data is corrupt or truncated
 */
export async function* decodeFrames(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<SnapshotFrame, void> {
  const rules = { uncountedBytes: CRC_BYTES, lengthMax: CONTENT_BYTES_MAX, makeError: corruptSnapshot };
  for await (const bytes of splitFrames(chunks, rules)) {
    yield decodeFrame(bytes);
  }
}

function decodeFrame(bytes: Uint8Array): SnapshotFrame {
  const reader = new ByteReader(bytes, corruptSnapshot);
  const crc = reader.u32();
  const found = crcOf([bytes.subarray(CRC_BYTES)]);
  if (found !== crc) {
    throw corruptSnapshot(`frame checksum is ${hex(found)} instead of ${hex(crc)}`);
  }
  const frame = readFrame(reader);
  reader.end();
  return frame;
}

function readFrame(reader: ByteReader): SnapshotFrame {
  const type = reader.u8();
  switch (type) {
    case HEADER:
      return { type: 'header', index: reader.counter(), timeMs: reader.counter() };
    case ROWS:
      return { type: 'rows', rows: readRows(reader.raw(reader.remaining)) };
    case END:
      return { type: 'end', rowCount: reader.counter() };
  }
  throw corruptSnapshot(`unknown frame type ${type}`);
}

function readRows({ buffer, byteOffset, byteLength }: Uint8Array): readonly Row[] {
  const bytes = Buffer.from(buffer, byteOffset, byteLength);
  const endOfField = (start: number): number => {
    const contentStart = start + LENGTH_BYTES;
    const hasLength = contentStart <= byteLength;
    const end = hasLength ? contentStart + bytes.readUInt32LE(start) : contentStart;
    if (end > byteLength) {
      throw corruptSnapshot('a row extends beyond its frame');
    }
    return end;
  };
  // Slicing one string is several times as fast as decoding each key, unless the frame has a large value.
  const text = byteLength <= 2 * FRAME_BYTES ? bytes.toString('latin1') : null;
  const rows: Row[] = [];
  let at = 0;
  while (at < byteLength) {
    const keyStart = at + LENGTH_BYTES;
    const keyEnd = endOfField(at);
    if (keyEnd - keyStart > ROW_KEY_BYTES_MAX) {
      throw corruptSnapshot(`invalid key length ${keyEnd - keyStart}`);
    }
    const valueStart = keyEnd + LENGTH_BYTES;
    at = endOfField(keyEnd);
    rows.push([
      text?.slice(keyStart, keyEnd) ?? bytes.toString('latin1', keyStart, keyEnd),
      new Uint8Array(buffer, byteOffset + valueStart, at - valueStart),
    ]);
  }
  return rows;
}
