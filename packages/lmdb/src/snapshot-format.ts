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
import { ByteReader, ByteWriter, crcOf, hex, type MakeError, putU32 } from 'zlayer-consensus/internal';
import type { Row } from './sorted-changes.ts';
import { ROW_KEY_BYTES_MAX } from './state-key.ts';
import { VALUE_BYTES_MAX } from './state-transaction.ts';

/** Identifies the snapshot format and its version. */
export const LMDB_STATE_CODEC_ID = 'zlayer-lmdb-state/1';

/** A frame is complete once its rows reach this size. */
export const FRAME_BYTES: number = 64 * 1024;

const HEADER = 1;
const ROWS = 2;
const END = 3;

const FRAME_HEADER_BYTES = 8;
const ROW_HEADER_BYTES = 8;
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
    throw new SnapshotError(`the snapshot is in format '${codecId}', this node reads '${LMDB_STATE_CODEC_ID}'`);
  }
}

/** The encoded size of a row. */
export function frameBytesOf([key, value]: Row): number {
  return ROW_HEADER_BYTES + key.length + value.byteLength;
}

/** Encodes a frame. The caller owns the returned bytes. */
export function encodeFrame(frame: SnapshotFrame): Uint8Array {
  const writer = new ByteWriter(FRAME_BYTES + 4096);
  writer.u32(0);
  writer.u32(0);
  switch (frame.type) {
    case 'header':
      writer.u8(HEADER);
      writer.counter(frame.index);
      writer.counter(frame.timeMs);
      break;
    case 'rows':
      writer.u8(ROWS);
      for (const [key, value] of frame.rows) {
        writer.bytes(Buffer.from(key, 'latin1'));
        writer.bytes(value);
      }
      break;
    case 'end':
      writer.u8(END);
      writer.counter(frame.rowCount);
      break;
  }
  const bytes = writer.finish();
  const content = bytes.subarray(FRAME_HEADER_BYTES);
  putU32(bytes, 0, content.byteLength);
  putU32(bytes, 4, crcOf([content]));
  return bytes;
}

/** The row data of an encoded frame, without the framing, which depends on how the rows are grouped. */
export function rowBytesOf(frame: Uint8Array): Uint8Array {
  return frame.subarray(FRAME_HEADER_BYTES + 1);
}

/**
 * Decodes frames from chunks of any size.
 * @throws SnapshotError if the data is corrupt or truncated
 */
export async function* decodeFrames(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<SnapshotFrame, void> {
  const bytes = new ByteQueue();
  let header: FrameHeader | null = null;
  for await (const chunk of chunks) {
    bytes.push(chunk);
    for (;;) {
      if (header === null) {
        if (bytes.length < FRAME_HEADER_BYTES) {
          break;
        }
        header = decodeFrameHeader(bytes.take(FRAME_HEADER_BYTES));
      }
      if (bytes.length < header.contentBytes) {
        break;
      }
      yield decodeContent(header, bytes.take(header.contentBytes));
      header = null;
    }
  }
  if (header !== null || bytes.length > 0) {
    throw corruptSnapshot('it is truncated');
  }
}

interface FrameHeader {
  readonly contentBytes: number;
  readonly crc: number;
}

function decodeFrameHeader(bytes: Uint8Array): FrameHeader {
  const reader = new ByteReader(bytes, corruptSnapshot);
  const contentBytes = reader.u32();
  if (contentBytes > CONTENT_BYTES_MAX) {
    throw corruptSnapshot(`invalid frame length ${contentBytes}`);
  }
  return { contentBytes, crc: reader.u32() };
}

function decodeContent({ crc }: FrameHeader, bytes: Uint8Array): SnapshotFrame {
  const found = crcOf([bytes]);
  if (found !== crc) {
    throw corruptSnapshot(`frame checksum is ${hex(found)} instead of ${hex(crc)}`);
  }
  const reader = new ByteReader(bytes, corruptSnapshot);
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
      return { type: 'rows', rows: readRows(reader) };
    case END:
      return { type: 'end', rowCount: reader.counter() };
  }
  throw corruptSnapshot(`unknown frame type ${type}`);
}

function readRows(reader: ByteReader): readonly Row[] {
  const rows: Row[] = [];
  while (reader.remaining > 0) {
    const key = reader.bytes();
    if (key.byteLength > ROW_KEY_BYTES_MAX) {
      throw corruptSnapshot(`invalid key length ${key.byteLength}`);
    }
    rows.push([Buffer.from(key.buffer, key.byteOffset, key.byteLength).toString('latin1'), reader.bytes()]);
  }
  return rows;
}

/** A FIFO queue of bytes. */
class ByteQueue {
  readonly #chunks: Uint8Array[] = [];
  #length = 0;

  get length(): number {
    return this.#length;
  }

  push(chunk: Uint8Array): void {
    this.#chunks.push(chunk);
    this.#length += chunk.byteLength;
  }

  /** Removes and returns the first `length` bytes, which must be queued. Copies only if they span several chunks. */
  take(length: number): Uint8Array {
    this.#length -= length;
    const taken: Uint8Array[] = [];
    for (let missing = length; missing > 0; ) {
      const chunk = this.#chunks.shift() ?? new Uint8Array(0);
      const part = chunk.subarray(0, missing);
      if (part.byteLength < chunk.byteLength) {
        this.#chunks.unshift(chunk.subarray(part.byteLength));
      }
      missing -= part.byteLength;
      taken.push(part);
    }
    const [only] = taken;
    return taken.length === 1 && only !== undefined ? only : new Uint8Array(Buffer.concat(taken));
  }
}
