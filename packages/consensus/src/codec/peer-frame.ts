/**
 * The unit of the byte stream between two peers:
 *
 * ```text
 *    0  magic : u8 | frame version : u8 | type : u8 | flags : u8 (0)
 *    4  id : u32        tells streams and requests of one connection apart
 *    8  body bytes : u32
 *   12  group : u16 (0) | check of the bytes before : u16
 *   16  CRC-32 of the bytes before and of the body : u32
 *   20  body
 * ```
 */
import { ProtocolError } from '../base/errors.ts';
import { putU32, u32At } from './bytes.ts';
import { hex } from './checksummed-bytes.ts';
import { crcIn, crcOf } from './crc.ts';
import { crcOfMessage } from './message-bytes.ts';

/** The network adapter decides who sends which type. A number is never reused. */
export const FRAME_TYPES = {
  hello: 1,
  'hello-ack': 2,
  message: 3,
  'message-reply': 4,
  request: 5,
  response: 6,
  error: 7,
} as const;

export type FrameType = keyof typeof FRAME_TYPES;

/** @internal */
export interface Frame {
  readonly type: FrameType;
  readonly id: number;
  /** A view of the received bytes; keeping it keeps them in memory. */
  readonly body: Uint8Array;
}

export interface OutgoingFrame {
  readonly type: FrameType;
  /** An unsigned 32-bit integer. */
  readonly id: number;
  /** The body's chunks, in order. */
  readonly body: readonly Uint8Array[];
}

export const FRAME_HEADER_BYTES = 20;

const FRAME_MAGIC = 0x5a;
const FRAME_VERSION = 1;
/** The group is always 0 so far. */
const GROUP_AT = 12;
const CHECK_AT = 14;
const CRC_AT = 16;
const U32_MAX = 0xffff_ffff;

/** Leading chunks up to this size travel in one piece with the header: a copy costs less than one more write. */
const JOINED_BYTES_MAX = 1024;

/** Memory for an announced frame is reserved in steps of this size, which covers most frames. */
const PIECE_BYTES = 2 * 1024 * 1024;

/** Of a longer frame, chunks of this size are kept as they come. A copy would leave as much garbage as there is frame. */
const KEPT_CHUNK_BYTES_MIN = 32 * 1024;

const NO_BYTES: Uint8Array = new Uint8Array();

const typesByNumber: ReadonlyMap<number, FrameType> = new Map(
  Object.entries(FRAME_TYPES).map(([type, number]) => [number, type as FrameType]),
);

/** What a frame with this body takes on the wire. */
export function frameBytes(body: readonly Uint8Array[]): number {
  return body.reduce((sum, chunk) => sum + chunk.byteLength, FRAME_HEADER_BYTES);
}

/** The chunks to write, in order. Large chunks of the body are among them as they are, and must not change any more. */
export function encodeFrame({ type, id, body }: OutgoingFrame): Uint8Array[] {
  const bodyBytes = frameBytes(body) - FRAME_HEADER_BYTES;
  if (!Number.isInteger(id) || id < 0 || id > U32_MAX || bodyBytes > U32_MAX) {
    throw new RangeError(`a frame with id ${id} and a body of ${bodyBytes} bytes`);
  }
  const { joinedChunks, joinedBytes } = countJoined(body);
  const head = Buffer.allocUnsafe(FRAME_HEADER_BYTES + joinedBytes);
  head[0] = FRAME_MAGIC;
  head[1] = FRAME_VERSION;
  head[2] = FRAME_TYPES[type];
  head[3] = 0;
  putU32(head, 4, id);
  putU32(head, 8, bodyBytes);
  putU32(head, GROUP_AT, 0);
  head.writeUInt16LE(headerCheck(head, 0), CHECK_AT);
  let offset = FRAME_HEADER_BYTES;
  for (const chunk of body.slice(0, joinedChunks)) {
    head.set(chunk, offset);
    offset += chunk.byteLength;
  }
  const rest = body.slice(joinedChunks);
  putU32(head, CRC_AT, crcOf(rest, crcIn(head, FRAME_HEADER_BYTES, offset, crcIn(head, 0, CRC_AT))));
  return [head, ...rest];
}

/** Without this check, a corrupt length would make the reader wait for up to `maxFrameBytes` of body. */
function headerCheck(bytes: Uint8Array, at: number): number {
  return crcIn(bytes, at, at + CHECK_AT) & 0xffff;
}

function countJoined(body: readonly Uint8Array[]): { joinedChunks: number; joinedBytes: number } {
  let joinedChunks = 0;
  let joinedBytes = 0;
  for (const chunk of body) {
    if (joinedBytes + chunk.byteLength > JOINED_BYTES_MAX) {
      break;
    }
    joinedChunks += 1;
    joinedBytes += chunk.byteLength;
  }
  return { joinedChunks, joinedBytes };
}

/** @internal */
export interface FrameReaderOptions {
  /** Header and body; a longer frame is refused as soon as it is announced. */
  readonly maxFrameBytes: number;
  /** Is given back each chunk that was copied as a whole, so that nothing refers to it. */
  readonly onCopied?: (chunk: Uint8Array) => void;
}

/**
 * Makes frames of a stream of bytes, however these are cut into chunks. One per connection.
 * @internal
 */
export class FrameReader {
  readonly #maxFrameBytes: number;
  readonly #onCopied: FrameReaderOptions['onCopied'];
  /** The header of an incomplete frame. */
  readonly #header: Buffer = Buffer.alloc(FRAME_HEADER_BYTES);
  /** What is here of its body, and how much of the last piece is still empty. */
  #pieces: Uint8Array[] = [];
  #roomBytes = 0;
  #keptBytes = 0;
  /** What came last, and how much of it was read. */
  #chunk = NO_BYTES;
  #offset = 0;
  /** Is a part of it in use without a copy? */
  #isViewed = false;
  #failure: Error | null = null;

  constructor({ maxFrameBytes, onCopied }: FrameReaderOptions) {
    this.#maxFrameBytes = maxFrameBytes;
    this.#onCopied = onCopied;
  }

  /** The memory that an incomplete frame will need, as far as is known. */
  get bufferedBytes(): number {
    return this.#pieces.length === 0 ? this.#keptBytes : FRAME_HEADER_BYTES + u32At(this.#header, 8);
  }

  /** Takes the next bytes, when `next` has returned `null`. Bodies may be views of them: they must not change any more. */
  add(chunk: Uint8Array): void {
    this.#chunk = chunk;
    this.#offset = 0;
    this.#isViewed = false;
  }

  /**
   * The next frame; `null` when more bytes are needed.
   * @throws ProtocolError when the stream is damaged or a frame too long. It can't be read any further: later calls
   * throw the same, and the connection should be closed.
   */
  next(): Frame | null {
    if (this.#failure !== null) {
      throw this.#failure;
    }
    try {
      return this.#next();
    } catch (error) {
      this.#failure = error as Error;
      throw error;
    }
  }

  /** All frames that these bytes complete. */
  push(chunk: Uint8Array): Frame[] {
    this.add(chunk);
    const frames: Frame[] = [];
    for (let frame = this.next(); frame !== null; frame = this.next()) {
      frames.push(frame);
    }
    return frames;
  }

  #next(): Frame | null {
    const chunk = this.#chunk;
    while (this.#offset < chunk.length) {
      const at = this.#offset;
      const left = chunk.length - at;
      const size = this.#keptBytes === 0 && left >= FRAME_HEADER_BYTES ? this.#frameBytes(chunk, at) : null;
      if (size !== null && size <= left) {
        this.#offset += size;
        this.#isViewed = true;
        return toFrame(chunk, at, viewOf(chunk, at + FRAME_HEADER_BYTES, at + size));
      }
      const taken = this.#keep(chunk.subarray(at));
      this.#offset += taken;
      this.#keptBytes += taken;
      if (this.#keptBytes >= FRAME_HEADER_BYTES && this.#keptBytes === this.#frameBytes(this.#header, 0)) {
        return this.#takeKept();
      }
    }
    if (!this.#isViewed && chunk.length > 0) {
      this.#onCopied?.(chunk);
    }
    this.add(NO_BYTES);
    return null;
  }

  /** Adds bytes to the frame that is not whole, as many as fit into one piece; returns their number. */
  #keep(bytes: Uint8Array): number {
    if (this.#keptBytes < FRAME_HEADER_BYTES) {
      const part = bytes.subarray(0, FRAME_HEADER_BYTES - this.#keptBytes);
      this.#header.set(part, this.#keptBytes);
      return part.byteLength;
    }
    if (this.#roomBytes === 0) {
      const leftBytes = this.#frameBytes(this.#header, 0) - this.#keptBytes;
      const isLarge = bytes.byteLength >= Math.max(KEPT_CHUNK_BYTES_MIN, bytes.buffer.byteLength / 2);
      if (isLarge && leftBytes > Math.max(PIECE_BYTES, bytes.byteLength)) {
        this.#pieces.push(bytes);
        this.#isViewed = true;
        return bytes.byteLength;
      }
      this.#roomBytes = Math.min(leftBytes, PIECE_BYTES);
      this.#pieces.push(Buffer.allocUnsafeSlow(this.#roomBytes));
    }
    const piece = this.#pieces.at(-1) ?? NO_BYTES;
    const part = bytes.subarray(0, this.#roomBytes);
    piece.set(part, piece.byteLength - this.#roomBytes);
    this.#roomBytes -= part.byteLength;
    return part.byteLength;
  }

  #takeKept(): Frame {
    const [first = Buffer.alloc(0), ...more] = this.#pieces;
    this.#pieces = [];
    this.#keptBytes = 0;
    return toFrame(this.#header, 0, viewOf(more.length === 0 ? first : Buffer.concat([first, ...more])));
  }

  /** The length of the frame that begins at `at`, whose header is there. */
  #frameBytes(bytes: Uint8Array, at: number): number {
    const magic = bytes[at];
    const version = bytes[at + 1];
    const type = bytes[at + 2];
    const flags = bytes[at + 3];
    if (magic !== FRAME_MAGIC) {
      throw new ProtocolError(`not a frame: it begins with ${magic}`);
    }
    if (version !== FRAME_VERSION) {
      throw new ProtocolError(`a frame of version ${version}, but this release reads only version ${FRAME_VERSION}`);
    }
    const check = u32At(bytes, at + GROUP_AT) >>> 16;
    if (check !== headerCheck(bytes, at)) {
      throw new ProtocolError('a damaged frame: its header fails its check');
    }
    if (type === undefined || !typesByNumber.has(type) || flags !== 0) {
      throw new ProtocolError(`a frame of unknown type ${type} or with unknown flags ${flags}`);
    }
    const group = u32At(bytes, at + GROUP_AT) & 0xffff;
    if (group !== 0) {
      throw new ProtocolError(`a frame for group ${group}, but this release has only group 0`);
    }
    const size = FRAME_HEADER_BYTES + u32At(bytes, at + 8);
    if (size > this.#maxFrameBytes) {
      throw new ProtocolError(`a frame of ${size} bytes, but at most ${this.#maxFrameBytes} are allowed`);
    }
    return size;
  }
}

/** Its header lies in `bytes`, from `at` on. */
function toFrame(bytes: Uint8Array, at: number, body: Uint8Array): Frame {
  const expectedCrc = u32At(bytes, at + CRC_AT);
  const type = typesByNumber.get(bytes[at + 2] ?? 0);
  const headCrc = crcIn(bytes, at, at + CRC_AT);
  // Only this checksum ties the records of an append to its head, and to each other.
  const crc = type === 'message' ? crcOfMessage(body, headCrc) : crcIn(body, 0, body.length, headCrc);
  if (crc !== expectedCrc || type === undefined) {
    throw new ProtocolError(`a damaged frame: the checksum is ${hex(crc)} instead of ${hex(expectedCrc)}`);
  }
  return { type, id: u32At(bytes, at + 4), body };
}

/** Returns a plain `Uint8Array`, since some methods of `Buffer` behave differently. */
function viewOf(bytes: Uint8Array, start = 0, end = bytes.length): Uint8Array {
  return new Uint8Array(bytes.buffer, bytes.byteOffset + start, end - start);
}
