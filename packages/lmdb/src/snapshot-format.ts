/**
 * The bytes of a state on disk as a snapshot. The same state has the same bytes on every node.
 *
 * ```text
 *   snapshot = frame*              the header, rows, the end
 *   frame    = content bytes : u32 | CRC-32 of the content : u32 | content
 *   content  = 1 : u8 | index : u64 | time, ms : u64                   of the last entry in it
 *            | 2 : u8 | row*                                           in ascending order of their keys
 *            | 3 : u8 | rows in all : u64                              nothing follows
 *   row      = key bytes : u32 | key | value bytes : u32 | value
 * ```
 *
 * Numbers are little-endian. Keys are those of `state-key`, values MessagePack as of `msgpackCodec`.
 */

import { type LogIndex, SnapshotError } from 'zlayer-consensus';
import { ByteReader, ByteWriter, crcOf, hex, type MakeError, putU32 } from 'zlayer-consensus/internal';
import type { Row } from './sorted-changes.ts';
import { ROW_KEY_BYTES_MAX } from './state-key.ts';
import { VALUE_BYTES_MAX } from './state-transaction.ts';

/** Names format and version. */
export const LMDB_STATE_CODEC_ID = 'zlayer-lmdb-state/1';

/** Rows are collected in a frame until they have this size. */
export const FRAME_BYTES: number = 64 * 1024;

const HEADER = 1;
const ROWS = 2;
const END = 3;

const FRAME_HEADER_BYTES = 8;
const ROW_HEADER_BYTES = 8;
/** A frame that is nearly full, and the longest row. */
const CONTENT_BYTES_MAX = FRAME_BYTES + ROW_HEADER_BYTES + ROW_KEY_BYTES_MAX + VALUE_BYTES_MAX;

export type SnapshotFrame =
  | { readonly type: 'header'; readonly index: LogIndex; readonly timeMs: number }
  | { readonly type: 'rows'; readonly rows: readonly Row[] }
  | { readonly type: 'end'; readonly rowCount: number };

export const corruptSnapshot: MakeError = (problem, cause) =>
  new SnapshotError(`the snapshot is corrupt: ${problem}`, cause);

/** @throws SnapshotError */
export function checkFormat(codecId: string): void {
  if (codecId !== LMDB_STATE_CODEC_ID) {
    throw new SnapshotError(`the snapshot is in format '${codecId}', this node reads '${LMDB_STATE_CODEC_ID}'`);
  }
}

/** What a row takes in a frame. */
export function frameBytesOf([key, value]: Row): number {
  return ROW_HEADER_BYTES + key.length + value.byteLength;
}

/** The bytes belong to the caller. */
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

/** The rows in an encoded frame of them, without what depends on how rows are grouped. */
export function rowBytesOf(frame: Uint8Array): Uint8Array {
  return frame.subarray(FRAME_HEADER_BYTES + 1);
}

/**
 * The frames, whatever pieces they come in.
 * @throws SnapshotError when the bytes are corrupt or cut short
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
    throw corruptSnapshot('it is cut short');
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
    throw corruptSnapshot(`a frame of ${contentBytes} bytes`);
  }
  return { contentBytes, crc: reader.u32() };
}

function decodeContent({ crc }: FrameHeader, bytes: Uint8Array): SnapshotFrame {
  const found = crcOf([bytes]);
  if (found !== crc) {
    throw corruptSnapshot(`the checksum of a frame is ${hex(found)} instead of ${hex(crc)}`);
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
  throw corruptSnapshot(`a frame of the unknown type ${type}`);
}

function readRows(reader: ByteReader): readonly Row[] {
  const rows: Row[] = [];
  while (reader.remaining > 0) {
    const key = reader.bytes();
    if (key.byteLength > ROW_KEY_BYTES_MAX) {
      throw corruptSnapshot(`a key of ${key.byteLength} bytes`);
    }
    rows.push([Buffer.from(key.buffer, key.byteOffset, key.byteLength).toString('latin1'), reader.bytes()]);
  }
  return rows;
}

/** Bytes that come in pieces and are taken in others. */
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

  /** The first bytes, of which there must be so many. A copy only where they are in several pieces. */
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
